//go:build !linux

package netprobe

import "errors"

func (n Network) enter(f func() error) error {
	if n != Own {
		return errors.New("network namespaces need Linux")
	}

	return f()
}
