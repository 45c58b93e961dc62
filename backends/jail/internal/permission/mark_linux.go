package permission

import "golang.org/x/sys/unix"

// writableMark is an extended attribute of the WritableDirs, which cp -a passes on to a copy. A jail can neither see
// nor remove it.
const writableMark = "trusted.keel.writable"

func markWritable(dir string) {
	_ = unix.Lsetxattr(dir, writableMark, []byte("1"), 0) // only some file systems can; the record covers the original
}

func isMarkedWritable(dir string) bool {
	_, err := unix.Lgetxattr(dir, writableMark, nil)

	return err == nil
}
