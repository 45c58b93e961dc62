package jail

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
)

// Images lists the host's images and the jails that use them.
func (m *Manager) Images(ctx context.Context) ([]jailapi.Image, error) {
	entries, err := m.options.Images.List(ctx)
	list := make([]jailapi.Image, len(entries))
	for i, e := range entries {
		list[i] = jailapi.Image{Name: e.Name, Digest: e.Digest, Jails: m.registry.imageUsers(e.ID)}
	}

	return list, err
}

// DeleteImage removes an image by name or digest. It returns ErrBusy if a jail uses it. It treats
// the end of ctx like DeleteVolume.
func (m *Manager) DeleteImage(ctx context.Context, ref string) error {
	err := m.tasks.call(ctx, func(ctx context.Context) error { return m.deleteImage(ctx, ref) })
	if errors.Is(err, errContinues) {
		return fmt.Errorf("image %s is still being deleted: see keel get images", ref)
	}

	return err
}

func (m *Manager) deleteImage(ctx context.Context, ref string) error {
	var unlock func()
	defer func() {
		if unlock != nil {
			m.host.forget()
			unlock()
		}
	}()

	return m.options.Images.Remove(ctx, ref, func(id string) (err error) {
		unlock, err = m.admission.lockImage(ref, id)
		return err
	})
}

// pullPollInterval is how often a jail checks on the pull of its image.
const pullPollInterval = 500 * time.Millisecond

// obtainImage plans for a missing image. The pull runs in the background, and the jail waits.
func (p *plan) obtainImage(r *Record) {
	t := p.t
	ref := r.Spec.Spec.Image
	if r.Image == nil {
		t.run.noBaseImage = true
		p.refuse(
			"create jail "+p.host,
			fmt.Sprintf("there is no image %s: %s", ref, t.Driver.NewImage(ref, imageDataset(t.Pool, ref))),
		)

		return
	}

	p.steps = append(p.steps, drift.Step{
		Text:   "pull image " + ref,
		Writes: everything(),
		Do: func(ctx context.Context) (bool, error) {
			progress, err := t.Images.Ensure(ctx, ref, r.Image)
			if err != nil {
				return false, err
			}

			t.run.pulling = fmt.Sprintf("pulling %s: %s", ref, progress)
			return false, &drift.Wait{Until: t.Now().Add(pullPollInterval), Reason: "pulling " + ref}
		},
	})
}
