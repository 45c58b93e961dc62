package volume_test

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/volume"
)

var move = volume.Move{ID: "1", Volumes: []string{"data"}, Peer: "other", Epoch: 2, DiscardSnapshots: true}

func closed() chan struct{} {
	c := make(chan struct{})
	close(c)

	return c
}

// fence gives data the fence of move, whatever jails there are.
func (f *fixture) fence() {
	jails := f.jails.all
	f.jails.all = nil
	f.do(f.Moves.Fence(f.ctx, move))
	f.jails.all = jails
}

func (f *fixture) isFenced(want bool) {
	f.Helper()
	f.equal("fenced", f.Guard.CheckUnfenced([]string{"wal", "data"}) != nil, want)
}

func (f *fixture) stream(name string) io.Reader {
	var stream bytes.Buffer
	f.do(f.Moves.Send(f.ctx, name, &stream, closed()))

	return &stream
}

func (f *fixture) receive(stream io.Reader) error {
	connect := func(context.Context) (io.ReadCloser, error) {
		f.isFenced(true)

		return io.NopCloser(stream), nil
	}

	return f.Moves.Receive(f.ctx, move, "data", connect, func() {})
}

// unknownDatasets cannot read the properties of data.
type unknownDatasets struct{ driver.Datasets }

func (unknownDatasets) List(context.Context) (map[string]driver.Dataset, error) {
	return map[string]driver.Dataset{dataset("data"): {Unknown: driver.RestoreUnfinished}}, nil
}

func TestMoves(t *testing.T) {
	scenarios{
		"a volume arrives once, and is fenced until it is kept": func(f *fixture) {
			f.lose("data")
			f.fails(f.receive(io.LimitReader(f.stream("wal"), 2048)), "broken off")
			f.do(f.receive(f.stream("wal")))

			f.restart()
			f.do(f.receive(strings.NewReader("")))
			f.has("data", "first")
			f.isFenced(true)

			f.do(f.Moves.Keep(f.ctx, move))
			f.isFenced(false)
		},

		"another volume with the name is never fenced": func(f *fixture) {
			f.fails(f.receive(f.stream("wal")), "the destination node has another volume")
			f.isFenced(false)
		},

		"nor is one that appears meanwhile": func(f *fixture) {
			f.lose("data")

			connect := func(context.Context) (io.ReadCloser, error) {
				f.do(f.options.Driver.Datasets.Create(f.ctx, dataset("data"), 0, nil))

				return io.NopCloser(f.stream("wal")), nil
			}

			f.is(f.Moves.Receive(f.ctx, move, "data", connect, nil), driver.ErrExists)
			f.isFenced(false)
		},

		"a move only touches the copy that has its fence": func(f *fixture) {
			f.do(f.Moves.Discard(f.ctx, move))
			f.fence()

			other := volume.Move{ID: "2", Volumes: move.Volumes}
			f.do(f.Moves.Discard(f.ctx, other))
			f.do(f.Moves.Keep(f.ctx, other))
			f.is(f.Moves.Receive(f.ctx, other, "data", nil, nil), driver.ErrExists)
			f.has("data", "first")
			f.isFenced(true)

			f.do(f.Moves.Discard(f.ctx, move))
			f.has("data", "")
		},

		"a missing volume is not sent as an empty one": func(f *fixture) {
			f.is(f.Moves.Send(f.ctx, "missing", io.Discard, closed()), driver.ErrNotFound)
		},

		"a volume is not sent in the middle of a restore": func(f *fixture) {
			f.options.Driver.Datasets = unknownDatasets{f.options.Driver.Datasets}
			f.restart()
			f.fails(f.Moves.Send(f.ctx, "data", io.Discard, closed()), driver.RestoreUnfinished)
		},

		"the reserved space stays free": func(f *fixture) {
			f.lose("data")
			f.do(f.machine.SetSpace(f.ctx, storage.MinFreeSpace))
			f.is(f.receive(f.stream("wal")), driver.ErrNoSpace)
		},

		"a fence stays unless its volume is known to be gone": func(f *fixture) {
			f.fence()
			f.Moves.DropStaleFences(f.ctx, move.Volumes)

			f.machine.Fail("list datasets", "", errFault)
			f.Moves.DropStaleFences(f.ctx, move.Volumes)
			f.isFenced(true)
		},
	}.run(t)
}
