package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/task"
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

// DeleteImage removes an image by name or digest. It returns ErrBusy if a jail uses it. If ctx is done
// before, it does nothing; if ctx is done afterwards, the deletion continues, and the error reports it.
func (m *Manager) DeleteImage(ctx context.Context, ref string) error {
	err := m.tasks.Call(ctx, func(ctx context.Context) error { return m.deleteImage(ctx, ref) })
	if errors.Is(err, task.ErrContinues) {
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

// PruneImages removes the images that no jail uses and that could be pulled again, and the layers that no
// image has. It treats the end of ctx like DeleteImage.
func (m *Manager) PruneImages(ctx context.Context) (jailapi.Pruned, error) {
	var pruned jailapi.Pruned

	err := m.tasks.Call(ctx, func(ctx context.Context) (err error) {
		pruned, err = m.pruneImages(ctx)
		return err
	})
	if errors.Is(err, task.ErrContinues) {
		return jailapi.Pruned{}, errors.New("images are still being deleted: see keel get images")
	}
	if err != nil {
		return jailapi.Pruned{}, err
	}

	return pruned, nil
}

func (m *Manager) pruneImages(ctx context.Context) (pruned jailapi.Pruned, err error) {
	entries, err := m.options.Images.Prunable(ctx)
	if err != nil {
		return pruned, err
	}

	for _, e := range entries {
		err := m.deleteImage(ctx, e.Digest)

		switch {
		case err == nil:
			pruned.Images = append(pruned.Images, cmp.Or(e.Name, e.Digest))
		case !errors.Is(err, driver.ErrBusy) && !errors.Is(err, driver.ErrNotFound):
			return pruned, err
		}
	}

	pruned.PartialBytes, err = m.options.Images.PruneLayers(ctx)

	return pruned, err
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
			progress, err := t.Images.Ensure(image.WithLogins(ctx, r.Secrets.Logins), ref, r.Image)
			if err != nil {
				return false, err
			}

			t.run.pulling = fmt.Sprintf("pulling %s: %s", ref, progress)
			return false, &drift.Wait{Until: t.Now().Add(pullPollInterval), Reason: "pulling " + ref}
		},
	})
}
