package filework

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/imagefs"
)

// endlessArchive returns an archive whose entries are entry(0), entry(1) and so on.
func endlessArchive(t *testing.T, entry func(i int) tar.Header) io.Reader {
	from, to := io.Pipe()
	t.Cleanup(func() { _ = from.Close() })

	go func() {
		w := tar.NewWriter(to)

		for i := 0; w.WriteHeader(new(entry(i))) == nil; i++ {
			_ = w.Flush()
		}
	}()

	return from
}

func spendFreely(int64) error { return nil }

func TestUnpack_stopsAnEndlessArchive(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	file := func(int) tar.Header { return tar.Header{Name: "a"} }
	work := unpackJob{Archive: imagefs.Archive{Dir: t.TempDir(), MaxSize: 1 << 50}}

	t.Run("memory", func(t *testing.T) {
		// The extraction keeps the header of each directory until its end.
		dir := func(int) tar.Header {
			return tar.Header{Typeflag: tar.TypeDir, Name: "d", Mode: 0o700, Linkname: strings.Repeat("x", 4000)}
		}

		err := unpack(ctx, &child{memory: 1 << 20}, endlessArchive(t, dir), work, spendFreely)
		if !strings.Contains(fmt.Sprint(err), "memory") || strings.Contains(err.Error(), "volumes") {
			t.Errorf("got %v", err)
		}
	})

	t.Run("time", func(t *testing.T) {
		late := work
		late.UsedTime = 1000 * time.Hour

		if err := unpack(ctx, &child{}, endlessArchive(t, file), late, spendFreely); !strings.Contains(fmt.Sprint(err), "CPU time") {
			t.Errorf("got %v", err)
		}
	})

	t.Run("shared space", func(t *testing.T) {
		full := errors.New("full")

		if err := Unpack(ctx, endlessArchive(t, file), work.Archive, func(int64) error { return full }); !errors.Is(err, full) {
			t.Errorf("got %v", err)
		}
	})

	t.Run("client leaves", func(t *testing.T) {
		ctx, leave := context.WithCancel(ctx)
		defer leave()

		err := Unpack(ctx, endlessArchive(t, file), work.Archive, func(int64) error {
			leave()
			return nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}

// A tar archive that ends between two entries looks complete.
func TestUnpack_reportsAnInterruptedInput(t *testing.T) {
	var packed bytes.Buffer
	_ = tar.NewWriter(&packed).WriteHeader(&tar.Header{Name: "a"})

	from := io.MultiReader(&packed, iotest.ErrReader(io.ErrClosedPipe))

	err := Unpack(t.Context(), from, imagefs.Archive{Dir: t.TempDir(), MaxSize: 1 << 20}, spendFreely)
	if !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v", err)
	}
}
