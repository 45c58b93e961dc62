package healthcheck

import (
	"context"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
)

// checkPods has the controller run check Pods on the node, one at a time.
type checkPods struct {
	controller Controller
	now        func() time.Time
	// request has an ID while it is not answered.
	request v1alpha1.CheckPodRequest
}

// with calls use with the result of a new Pod, while that still listens. Without an answer it returns
// health.ErrUnconfirmed, and the next call waits for the same Pod.
func (p *checkPods) with(ctx context.Context, use func(v1alpha1.CheckPodResult)) error {
	if p.request.ID == 0 {
		p.request.ID = p.now().UnixMicro()
	}

	waiting, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	result, err := p.controller.RunCheckPod(waiting, p.request)
	if err != nil {
		return health.ErrUnconfirmed
	}

	use(*result)

	p.request.ID = 0
	p.controller.RemoveCheckPod(ctx)

	return nil
}
