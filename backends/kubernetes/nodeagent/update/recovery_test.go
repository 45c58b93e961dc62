package update

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/plugins/file"
)

// failWithTheChange gives a node a registry that is down from the change on. Only an outage outlasts the rollback.
func (n *node) failWithTheChange(isOutage bool) (isDown *atomic.Bool) {
	n.Env.Handlers.Register("file", file.New())
	n.spec = "type: file, params: {path: /etc/one, content: new}, rollout: {minReadySeconds: 0}"
	n.restart()
	n.expect(v1alpha1.PhaseWaiting, "old")

	isDown = new(atomic.Bool)

	pull := func(context.Context, bool) error {
		content, _ := os.ReadFile(n.Env.Root + "/etc/one")
		isDown.Store(string(content) == "new" || (isOutage && isDown.Load()))

		if isDown.Load() {
			return &health.DecisiveError{Err: errors.New("503")}
		}

		return nil
	}

	n.checks = []health.Check{{Name: "image pull", Run: pull, Slow: true, Remote: true}}

	return isDown
}

func TestOutage_isRetriedTwice(t *testing.T) {
	n := waitingNode(t)
	isDown := n.failWithTheChange(true)

	for range maxOutages {
		n.runUpdate()
		n.expect(v1alpha1.PhaseWaiting, "old")

		if !n.report.Unhealthy || !strings.HasSuffix(n.report.Message, "without the change: image pull: 503") {
			t.Fatalf("during the outage: %+v", n.report)
		}

		isDown.Store(false)
		n.restart()
		n.expect(v1alpha1.PhaseWaiting, "old")

		if n.report.Unhealthy || !n.report.FailedBefore {
			t.Fatalf("after the outage: %+v", n.report)
		}
	}

	n.runUpdate()
	n.expect(v1alpha1.PhaseFailed, "old")
}

func TestFailureThatEndsWithTheRollback_blamesTheChange(t *testing.T) {
	n := waitingNode(t)
	n.failWithTheChange(false)

	n.runUpdate()
	n.expect(v1alpha1.PhaseRolledBack, "old")
}
