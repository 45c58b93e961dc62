package member

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// A puller fetches the images of updates in the background, while the old replicas keep running.
type puller struct {
	images   *image.Store
	finished func() // called when a pull has a result
	running  sync.WaitGroup

	mu    sync.Mutex
	pulls map[string]*pull // by image reference
}

type pull struct {
	logins apijail.Logins
	cancel context.CancelFunc
	status clusterapi.Pull
}

func newPuller(images *image.Store, finished func()) *puller {
	return &puller{images: images, finished: finished, pulls: map[string]*pull{}}
}

// sync starts pulling the wanted images, cancels all other pulls, and returns the state of each wanted pull without
// waiting. A pull is restarted if its logins have changed.
func (p *puller) sync(
	ctx context.Context, wanted []string, logins map[string]apijail.Logins,
) map[string]clusterapi.Pull {
	p.mu.Lock()
	defer p.mu.Unlock()

	for ref, earlier := range p.pulls {
		if !slices.Contains(wanted, ref) || !slices.EqualFunc(earlier.logins, logins[ref], bytes.Equal) {
			earlier.cancel()
			delete(p.pulls, ref)
		}
	}

	statuses := map[string]clusterapi.Pull{}
	for _, ref := range wanted {
		if p.pulls[ref] == nil {
			p.pulls[ref] = p.start(ctx, ref, logins[ref])
		}

		statuses[ref] = p.pulls[ref].status
	}

	return statuses
}

// start pulls an image in the background, and retries until the pull succeeds or is cancelled.
func (p *puller) start(ctx context.Context, ref string, logins apijail.Logins) *pull {
	ctx, cancel := context.WithCancel(image.WithLogins(ctx, logins))
	started := &pull{logins: logins, cancel: cancel}

	publish := func(status clusterapi.Pull) {
		p.mu.Lock()
		defer p.mu.Unlock()

		started.status = status
	}

	p.running.Go(func() {
		for ctx.Err() == nil {
			err := p.images.Fetch(ctx, ref, func(progress jailapi.Progress) {
				publish(clusterapi.Pull{Bytes: progress.Complete})
			})

			publish(clusterapi.Pull{Done: err == nil, Error: report.OneLine(err)})
			p.finished()

			if err == nil {
				return
			}

			_ = wait.Sleep(ctx, 2*syncInterval) // the loop checks ctx
		}
	})

	return started
}
