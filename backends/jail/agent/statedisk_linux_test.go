package agent

import (
	"context"
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

type oneJail struct {
	driver.Jails

	isAlive bool
}

func (j oneJail) List(context.Context) (map[string]driver.Running, error) {
	return map[string]driver.Running{"db": {Alive: j.isAlive}}, nil
}

func TestCheckStateDisk(t *testing.T) {
	dir := t.TempDir()
	must.Do(os.Mkdir(dir+"/data", 0o700))

	run := must.Get(host.OpenTree(t.TempDir()))
	t.Cleanup(func() { _ = run.Close() })

	check := func(isAlive bool) error { return checkStateDisk(t.Context(), run, dir, oneJail{isAlive: isAlive}) }

	must.Do(check(true))
	must.Do(check(true))

	// /dev is another file system on every host.
	must.Do(os.Remove(dir + "/data"))
	must.Do(os.Symlink("/dev", dir+"/data"))

	for range 2 {
		if check(true) == nil {
			t.Error("the data has moved under a running jail")
		}
	}

	must.Do(check(false))
	must.Do(check(true))
}
