//go:build freebsd_vm

package freebsd

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// A tally counts the commands that concern the pool, and their output.
type tally struct {
	commands int
	bytes    int
}

func (counts *tally) Run(ctx context.Context, cmd command.Cmd) ([]byte, error) {
	out, err := command.Exec{}.Run(ctx, cmd)
	if cmd.Argv[0] == zfsPath || cmd.Argv[0] == mountPath {
		counts.commands++
		counts.bytes += len(out)
	}

	return out, err
}

func (counts *tally) Attach(ctx context.Context, cmd command.Cmd, s command.Streams) (int, error) {
	var out strings.Builder

	s.Out = io.MultiWriter(s.Out, &out)
	status, err := command.Exec{}.Attach(ctx, cmd, s)

	counts.commands++
	counts.bytes += out.Len()

	return status, err
}

func TestHost_costIgnoresTheSnapshotsOfOthers(t *testing.T) {
	h := newRealHost(t)
	ctx := t.Context()
	root := h.scratch + "/ka"
	volume := h.options.Pool + "/keel/volumes/cost"

	shell := func(script string) {
		if out, err := exec.Command("sh", "-ec", script, volume).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}

	shell(`zfs create -p "$0"; for n in $(seq 49); do zfs create -p "$0-other/$n"; done; zfs create ` + h.scratch)
	defer shell(`zfs destroy -r "$0-other"; zfs destroy -r "$0"`)

	measure := func() tally {
		var cost tally

		o := h.options
		o.Run = &cost
		d := New(o)

		err := d.Snapshots.Recover(ctx) // as an agent does when it starts
		cost = tally{}

		_, listErr := d.Datasets.List(ctx)

		err = errors.Join(err, listErr,
			d.Snapshots.Take(ctx, "cost", []string{volume}, driver.TakeOptions{}),
			d.Snapshots.Destroy(ctx, "cost", volume),
			d.Datasets.Clone(ctx, h.image, root, 0),
			d.Mounts.Mount(ctx, "/"+volume, "/"+root, "/data", false),
			d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: "/" + root}),
			d.Jails.Start(ctx, "ka", driver.Command{Argv: []string{"/bin/sleep", "1000"}}),
		)

		total := cost

		if err := errors.Join(err, d.Jails.Destroy(ctx, "ka"), d.Mounts.Unmount(ctx, "/"+root+"/data")); err != nil {
			t.Fatal(err)
		}

		becomes(t, "the root is gone", func() bool { return d.Datasets.Destroy(ctx, root) == nil })

		return total
	}

	alone := measure()
	t.Logf("%+v", alone)

	shell(`for n in $(seq 100); do zfs snapshot -r "$0-other@$n"; done`)

	if beside := measure(); beside != alone {
		t.Errorf("beside 5,000 snapshots: %+v", beside)
	}
}
