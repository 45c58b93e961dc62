package healthcheck

import (
	"context"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
)

// checkPods requests check Pods on this node from the controller, one at a time.
type checkPods struct {
	controller Controller
	now        func() time.Time
	// request has a nonzero ID from the time it is sent until the controller answers.
	request v1alpha1.CheckPodRequest
	// lastRun is the time of the request for the newest check Pod that has started.
	lastRun time.Time
}

// with asks the controller to start a test Pod on this node, calls use with the Pod's results while
// the Pod is still running, and then has the Pod deleted. If the controller does not answer in
// time, it returns health.ErrUnconfirmed, and the next call waits for the same Pod.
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

	if result.Start == v1alpha1.OutcomePassed {
		p.lastRun = time.UnixMicro(p.request.ID)
	}

	use(*result)

	p.request.ID = 0
	p.controller.RemoveCheckPod(ctx)

	return nil
}
