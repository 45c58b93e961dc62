package nodetest

import (
	"os"
	"os/signal"
	"testing"

	"golang.org/x/sys/unix"
)

// Hold simulates a hung file server: opening the file blocks until the test ends, for at
// most 45 s. The channel signals a blocked open.
func Hold(t testing.TB, path string) (waits <-chan os.Signal) {
	t.Helper()

	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	opened := make(chan os.Signal, 1)
	signal.Notify(opened, unix.SIGIO) // sent to the lease holder

	t.Cleanup(func() {
		signal.Stop(opened)
		_ = f.Close() // nothing was written
	})

	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Fatalf("take a lease on %s: %v", path, err)
	}

	return opened
}
