package kube

import (
	"errors"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// errTooLarge is the error of a withheld status.
var errTooLarge = errors.New("there is no room for it")

// isTooLarge reports whether the object would be too large for the server or for etcd.
func isTooLarge(err error) bool {
	return errors.Is(err, errTooLarge) || hasCause(err, "status.nodes", metav1.CauseTypeTooMany) || apierrors.IsRequestEntityTooLargeError(err) ||
		strings.Contains(err.Error(), "request is too large") || strings.Contains(err.Error(), "message larger than max")
}

// hasCause reports whether the server found a field invalid for that reason.
func hasCause(err error, field string, reason metav1.CauseType) bool {
	status := apierrors.APIStatus(nil)
	if !apierrors.IsInvalid(err) || !errors.As(err, &status) || status.Status().Details == nil {
		return false
	}
	for _, c := range status.Status().Details.Causes {
		if c.Field == field && c.Type == reason {
			return true
		}
	}
	return false
}

// isSystemic reports whether other statuses would get the same error: not what a policy says
// about a NodeConfig that was recreated or restored.
func isSystemic(err error) bool {
	return kubeclient.IsSystemic(err) && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "status.observedGeneration: is newer than the NodeConfig"))
}
