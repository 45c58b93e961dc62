package storage

import (
	"errors"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/host"
)

func TestSpace_freesOnlyWhatAFullDiskNeeds(t *testing.T) {
	files, err := host.OpenTree(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close() //nolint:errcheck // a test

	space := Ballast{Files: files}

	for _, tt := range []struct {
		cause    error
		failures int
		want     error
		left     int
	}{
		{syscall.EIO, 1, syscall.EIO, portions},
		{syscall.ENOSPC, 2, nil, portions - 2},
		{syscall.ENOSPC, 99, syscall.ENOSPC, 0},
	} {
		err := errors.Join(space.Fill(t.Context()), space.Use(func() error {
			if tt.failures--; tt.failures < 0 {
				return nil
			}

			return tt.cause
		}))

		if left, _ := files.List("/"); !errors.Is(err, tt.want) || len(left) != tt.left {
			t.Errorf("%+v: %v, %v", tt, err, left)
		}
	}
}
