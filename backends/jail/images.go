package jail

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// Images lists the host's images and the jails that use them.
func (m *Manager) Images(ctx context.Context) ([]jailapi.Image, error) {
	entries, err := m.options.Images.List(ctx)
	list := make([]jailapi.Image, len(entries))
	for i, e := range entries {
		list[i] = jailapi.Image{Name: e.Name, Digest: e.Digest, Jails: m.imageUsers(e.ID)}
	}
	return list, err
}

func (m *Manager) imageUsers(id string) []string {
	return m.jailsWhere(func(r Record) bool { return r.imageID() == id })
}

// DeleteImage removes an image by name or digest. It returns ErrBusy if a jail uses it. It runs
// on the loop, so that no jail can start using the image meanwhile.
func (m *Manager) DeleteImage(ctx context.Context, ref string) (err error) {
	called := m.loop.Call(ctx, func(ctx context.Context) {
		defer m.host.forget()
		err = m.options.Images.Remove(ctx, ref, func(id string) error {
			if users := m.imageUsers(id); len(users) > 0 {
				return refuse(driver.ErrBusy, "image %s is in use: delete these jails first: %s", ref, strings.Join(users, ", "))
			}
			return nil
		})
	})
	return cmp.Or(called, err)
}

// pullPollInterval is how often a jail checks on the pull of its image.
const pullPollInterval = 500 * time.Millisecond

// obtainImage plans for a missing image. The pull runs in the background, and the jail waits.
func (p *plan) obtainImage(r *Record) {
	t, ref := p.t, r.Spec.Spec.Image
	if r.Image == nil {
		p.refuse("create jail "+p.host, fmt.Sprintf("there is no image %s: %s", ref, t.Driver.NewImage(ref, imageDataset(t.Pool, ref))))
		return
	}
	p.steps = append(p.steps, drift.Step{Text: "pull image " + ref, Writes: everything(), Do: func(ctx context.Context) (bool, error) {
		progress, err := t.Images.Ensure(ctx, ref, r.Image)
		if err != nil {
			return false, err
		}
		t.progress = fmt.Sprintf("pulling %s: %s", ref, progress)
		return false, &drift.Wait{Until: t.Now().Add(pullPollInterval), Reason: "pulling " + ref}
	}})
}
