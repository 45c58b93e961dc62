package rolloutcmd

import (
	"errors"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/report"
)

// startupTime is how long an API server may deny requests that it has allowed before. While it starts, it knows
// neither roles nor custom resources.
const startupTime = time.Minute

// An apiOutage is a series of failed requests of a command that follows a rollout. The rollout may be restarting the
// API server.
type apiOutage struct {
	firstDenial time.Time
	lastError   time.Time
}

// isRecent reports whether the controller may still be recovering from the outage.
func (o *apiOutage) isRecent(now time.Time) bool { return now.Sub(o.lastError) < 2*startupTime }

// explains reports whether the command should keep waiting after an error.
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
