package kubeclient

import (
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/tlspu/keel/core/report"
)

// ExitError gives an error of the API server its exit code. It returns nil for nil.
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
