package jail

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A listing is the state of a host at one moment. Each part is complete or an error.
type listing struct {
	jails    answer[map[string]driver.Running]
	limits   answer[map[string]driver.Limits]
	datasets answer[map[string]driver.Dataset]
	mounts   answer[map[string]string] // source by target, topmost mount only
	network  answer[driver.Net]
	// addresses has the jail of each address in network.
	addresses map[netip.Addr]string
}

type answer[T any] struct {
	value T
	err   error
}

// looker lists a host, and caches the result until something changes or a pass begins.
// A failed listing is cached too, so that a hanging host is not asked again for every
// jail. It is safe for concurrent use.
type looker struct {
	drv driver.Driver

	mu   sync.Mutex
	last *listing
}

// look returns the current listing. It returns an error only if ctx has ended.
func (k *looker) look(ctx context.Context) (*listing, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last != nil {
		return k.last, nil
	}
	l := &listing{
		jails:    ask(ctx, k.drv.Jails.List),
		limits:   ask(ctx, k.drv.Jails.Limits),
		datasets: ask(ctx, k.drv.Datasets.List),
		network:  ask(ctx, k.drv.Network.List),
		mounts:   ask(ctx, func(ctx context.Context) (map[string]string, error) { return listMounts(ctx, k.drv) }),
	}
	l.addresses = make(map[netip.Addr]string, len(l.network.value.Links))
	for _, link := range l.network.value.Links {
		l.addresses[link.Address.Addr()] = link.Jail
	}
	if err := ctx.Err(); err != nil {
		return nil, late(err, l.jails.err, l.limits.err, l.datasets.err, l.network.err, l.mounts.err)
	}
	k.last = l
	return l, nil
}

// late returns the error for a host that was asked until ctx ended with err. asked has the
// errors of the questions in their order. Only the first one without an answer hung.
func late(err error, asked ...error) error {
	parts := []string{"jails", "limits", "datasets", "network", "mounts"}
	at := slices.IndexFunc(asked, func(e error) bool { return errors.Is(e, context.DeadlineExceeded) })
	if at < 0 || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("the host did not list its %s in time: run the same command there, and see dmesg: %w", parts[at], asked[at])
}

// forget drops the cached listing.
func (k *looker) forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last = nil
}

func ask[T any](ctx context.Context, list func(context.Context) (T, error)) answer[T] {
	value, err := list(ctx)
	return answer[T]{value, err}
}

// mounted returns the source of each mount by target, of the topmost one only.
func listMounts(ctx context.Context, d driver.Driver) (map[string]string, error) {
	list, err := d.Mounts.List(ctx)
	sources := make(map[string]string, len(list))
	for _, m := range list {
		sources[m.Target] = m.Source
	}
	return sources, err
}
