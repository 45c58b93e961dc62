package jail

import (
	"context"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/drift"
)

// Without Run, a test acts as the loop: it makes passes and records changes at the
// times it chooses.

// Pass runs every jail that is due.
func (k *Manager) Pass(ctx context.Context) {
	for line := range strings.Lines(k.loop.Schedule.String()) {
		if fields := strings.Fields(line); !strings.Contains(line, string(drift.Waited)) {
			k.loop.Schedule.Request(fields[len(fields)-1], k.options.Now())
		}
	}
	k.loop.Pass(ctx)
}

func (k *Manager) Record(ctx context.Context, j *apijail.Jail) error {
	_, err := k.apply(ctx, j, nil, false)
	return err
}

func (k *Manager) RecordDelete(ctx context.Context, name string) error { return k.delete(ctx, name) }

func (k *Manager) Targets() (list []drift.Target) {
	k.host.forget()
	for _, name := range slices.Sorted(maps.Keys(k.targets)) {
		list = append(list, k.targets[name])
	}
	return list
}

func ParseRecord(data []byte, name string) (Record, error) { return parseRecord(data, name) }

func LinkName(name string) string { return linkName(name) }

func (k *Manager) RecordRecreate(ctx context.Context, j *apijail.Jail) error {
	_, err := k.apply(ctx, j, nil, true)
	return err
}

func (k *Manager) Collect(ctx context.Context) {
	k.collect(ctx, func(ctx context.Context, f func(context.Context)) error { f(ctx); return nil })
}

func (k *Manager) RecordStopped(ctx context.Context, name string) error {
	_, err := k.change(ctx, k.targets[name], func(r *Record) { r.Stopped = true })
	return err
}

var ResolvConf = resolvConf
