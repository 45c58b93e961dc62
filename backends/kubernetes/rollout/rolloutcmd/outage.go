package rolloutcmd

import (
	"errors"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/report"
)

// startupTime is how long a restarted API server may deny requests that it allowed before. While the server starts, it
// has loaded neither the RBAC roles nor the custom resources.
const startupTime = time.Minute

// An apiOutage tracks the failed requests of a command that follows a rollout. The command tolerates such failures,
// because the rollout itself may be restarting the API server.
type apiOutage struct {
	firstDenial time.Time
	lastError   time.Time
}

// isRecent reports whether the last failure was so recent that the controller may still be recovering from the outage.
func (o *apiOutage) isRecent(now time.Time) bool { return now.Sub(o.lastError) < 2*startupTime }

// explains records a failed request, and reports whether a restart of the API server could explain err, so that the
// command should keep waiting. That is always so for an unreachable server. A denied request or an unknown kind is
// tolerated for up to startupTime.
func (o *apiOutage) explains(err error, now time.Time) bool {
	if !o.isRecent(now) {
		o.firstDenial = time.Time{}
	}

	o.lastError = now

	if exit, ok := errors.AsType[*report.ExitError](err); ok && exit.Code == report.ExitUnreachable {
		o.firstDenial = time.Time{}
		return true
	}

	if o.firstDenial.IsZero() {
		o.firstDenial = now
	}

	lacksKind := meta.IsNoMatchError(err) || (apierrors.IsNotFound(err) && !kubeclient.IsObjectNotFound(err))
	isDenied := lacksKind || apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err)

	return isDenied && now.Sub(o.firstDenial) < startupTime
}
