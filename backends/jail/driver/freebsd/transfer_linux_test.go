package freebsd

import (
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// TestTransfer_onARealPool uses the datasets as both ends of a move do.
func TestTransfer_onARealPool(t *testing.T) {
	t.Parallel()

	const (
		source = "tank/keel/volumes/source"
		target = "tank/keel/volumes/target"
	)

	p := newSnapshotPool(t)
	d := p.driver().Datasets
	from := p.root + d.Path(source)

	p.must(d.Create(t.Context(), source, 0, nil))
	p.must(os.WriteFile(from+"/early", []byte("one"), 0o600))

	// The sender has to mount it again.
	p.zfs("unmount " + source)
	p.must(d.Create(t.Context(), source, 0, nil))

	reader, writer := io.Pipe()
	quiet := make(chan struct{})
	sent := make(chan error, 1)

	go func() { sent <- volumefs.Send(t.Context(), from, writer, quiet) }()

	caughtUp := sync.OnceFunc(func() {
		if strings.Contains(p.zfs("list -H -o name"), target) {
			t.Error("an incomplete copy has appeared")
		}

		p.must(os.WriteFile(from+"/late", []byte("two"), 0o600))
		close(quiet)
	})

	err := d.Create(t.Context(), target, 0, func(dir string) error {
		free := func() (int64, error) { return d.Free(t.Context()) }

		return volumefs.Receive(t.Context(), reader, volumefs.ReceiveOptions{Dir: dir, Free: free, CaughtUp: caughtUp})
	})
	p.must(errors.Join(err, reader.Close(), <-sent))

	for name, want := range map[string]string{"/early": "one", "/late": "two"} {
		if got, err := os.ReadFile(p.root + d.Path(target) + name); string(got) != want {
			t.Errorf("%s has %q (%v), want %q", name, got, err, want)
		}
	}
}
