package rolloutcmd

import (
	"errors"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

func TestAPIOutage_explainsDenialsOnlyForAWhile(t *testing.T) {
	refused := errors.New("connection refused")
	forbidden := apierrors.NewForbidden(schema.GroupResource{}, "a", errors.New("no role"))

	var outage apiOutage

	now := time.Now()

	for i, step := range []struct {
		err   error
		pause time.Duration
		want  bool
	}{
		{forbidden, 0, true},
		{refused, time.Hour, true},
		{forbidden, 0, true},
		{apierrors.NewNotFound(schema.GroupResource{}, "a"), 0, false},
		{forbidden, startupTime, false},
	} {
		now = now.Add(step.pause)

		if got := outage.explains(kubeclient.ExitError(step.err), now); got != step.want {
			t.Errorf("step %d: got %t for %v", i, got, step.err)
		}
	}
}
