package handler

import (
	"fmt"
	"path"

	"github.com/tlspu/keel/core/host"
)

// CheckWorldSearchable returns an error unless all parent directories are world-searchable.
func CheckWorldSearchable(files *host.View, name string) error {
	dir, err := files.Resolve(name)
	if err != nil {
		return err
	}

	for dir != "/" {
		dir = path.Dir(dir)

		info, err := files.Stat(dir)
		if err != nil {
			return err
		}
		if dir != "/" && info.Mode()&0o001 == 0 {
			return fmt.Errorf("not every user may enter %s (mode %04o)", dir, info.Mode().Perm())
		}
	}

	return nil
}
