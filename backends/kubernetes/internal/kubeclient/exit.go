package kubeclient

import (
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/tlspu/keel/core/report"
)

// ExitError wraps an error from the API server in a report.ExitError with the matching exit code. It returns nil if err
// is nil.
func ExitError(err error) error {
	code := report.ExitUnreachable
	switch {
	case err == nil:
		return nil
	case meta.IsNoMatchError(err):
		code = report.ExitNotFound
		err = fmt.Errorf("%w: install Keel in this cluster", err)
	case apierrors.IsNotFound(err):
		code = report.ExitNotFound
	case apierrors.IsForbidden(err), apierrors.IsUnauthorized(err):
		code = report.ExitUnreadable
	case apierrors.IsInvalid(err):
		code = report.ExitInvalid
	}

	return &report.ExitError{Code: code, Err: err}
}
