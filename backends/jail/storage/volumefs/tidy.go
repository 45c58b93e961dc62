package volumefs

import (
	"io/fs"
	"os"
	"path/filepath"
)

// Tidy removes the device nodes from a private directory that another program, such as restic, has restored. Archives
// and moves omit device nodes too. With digHoles, Tidy also turns blocks of zeros into holes.
func Tidy(dir string, digHoles bool) error {
	buffer := make([]byte, 256*holeSize)

	return filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Type()&fs.ModeDevice != 0:
			return os.Remove(name)
		case digHoles && entry.Type().IsRegular():
			return makeSparse(name, buffer)
		default:
			return nil
		}
	})
}
