package volume

import (
	"context"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// BackUpWhatIsDue does what Run does regularly.
func (m *Manager) BackUpWhatIsDue(ctx context.Context) {
	for _, job := range m.scheduler.jobs(ctx) {
		job.perform(ctx)
	}
}

// Prune does what follows each request.
func (m *Manager) Prune(ctx context.Context) { m.snapshotter.prune(ctx) }

// Occupy begins an operation that takes its time.
func (g *Guard) Occupy(ctx context.Context, volume string) (end func(), err error) {
	claim, err := g.acquire(ctx, operation{activity: "a test", ignores: ^claimed}, volume)

	return claim.release, err
}

// TryNewOperation is an operation whose author has thought of no guard.
func (g *Guard) TryNewOperation(ctx context.Context, volumes ...string) error {
	claim, err := g.acquire(ctx, operation{}, volumes...)
	if err == nil {
		claim.release()
	}

	return err
}

// ForgetMetadata makes this a host that has never had a volume.
func (m *Manager) ForgetMetadata(volume string) { _ = m.Admission.store.metadata.Forget(volume) }

// ForceOwner changes the owner of a volume, if it exists, even while a jail declares it.
func (m *Manager) ForceOwner(ctx context.Context, volume string, owner jailapi.Owner) {
	_, _ = m.Admission.store.metadata.Update(ctx, volume, func(l *metadata.Volume) { l.Owner = owner })
}
