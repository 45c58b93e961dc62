package kube

import (
	"errors"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// errTooLarge means that a status was not written because its API object would become too large.
var errTooLarge = errors.New("status too large")

// isTooLarge reports whether the object would be too large for the server or for etcd.
func isTooLarge(err error) bool {
	return errors.Is(err, errTooLarge) ||
		hasCause(err, "status.nodes", metav1.CauseTypeTooMany) ||
		apierrors.IsRequestEntityTooLargeError(err) ||
		strings.Contains(err.Error(), "request is too large") ||
		strings.Contains(err.Error(), "message larger than max")
}

// hasCause reports whether err is a validation error with the given field and cause.
func hasCause(err error, field string, reason metav1.CauseType) bool {
	var status apierrors.APIStatus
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

// isSystemic reports whether err would make the status writes for all NodeConfigs fail, and not
// just one. It is like kubeclient.IsSystemic, except that it returns false if admission control has
// rejected one status for its observedGeneration.
func isSystemic(err error) bool {
	// Match the text, because admission denials carry no structured cause.
	aheadOfObject := apierrors.IsForbidden(err) &&
		strings.Contains(err.Error(), "status.observedGeneration: is newer than the NodeConfig")
	return kubeclient.IsSystemic(err) && !aheadOfObject
}
