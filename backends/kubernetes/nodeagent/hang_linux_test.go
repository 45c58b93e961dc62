package nodeagent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/nodetest"
)

// The agent shuts down even if reading a config or facts file hangs.
func TestAgent_exitsWhileAFileHangs(t *testing.T) {
	for _, name := range []string{"a.yaml", "facts"} {
		t.Run(name, func(t *testing.T) {
			f := newDirFixture(t)
			f.Env.Now = time.Now
			f.settings.Facts = filepath.Join(t.TempDir(), "facts")
			if err := os.WriteFile(f.settings.Facts, []byte("node: {name: n1}\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			f.write(t, "a.yaml", nodetest.Doc("a", "one"))
			path := f.settings.Facts
			if name != "facts" {
				path = filepath.Join(f.settings.ConfigDir, name)
			}
			waits := nodetest.Hold(t, path)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			exited := make(chan error, 1)
			go func() { exited <- Command().Run(ctx, f.Env, &f.settings) }()
			late := time.After(30 * time.Second) // the kernel breaks the lease after 45 s
			select {
			case <-waits:
			case <-late:
				t.Fatal("the agent does not read the file")
			case err := <-exited:
				t.Fatalf("the agent has not waited for the file: %v", err)
			}
			stop()
			select {
			case err := <-exited:
				if err != nil && !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			case <-late:
				t.Fatal("the agent does not end")
			}
		})
	}
}
