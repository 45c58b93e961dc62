package permission

import "golang.org/x/sys/unix"

// writableMark is the extended attribute that marks each directory in WritableDirs. cp -a preserves the attribute, so a
// copy of the directory is recognised too. A jail can neither see nor remove it.
const writableMark = "trusted.keel.writable"

// markWritable sets an extended attribute which says that a jail could write to the directory, so that symlinks in it
// and in its copies are distrusted. It ignores errors, because only some file systems support the attribute, and
// WritableDirs records the original directory in any case.
func markWritable(dir string) {
	_ = unix.Lsetxattr(dir, writableMark, []byte("1"), 0)
}

func isMarkedWritable(dir string) bool {
	_, err := unix.Lgetxattr(dir, writableMark, nil)

	return err == nil
}
