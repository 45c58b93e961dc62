package kube

import (
	"errors"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// errTooLarge is the error of a withheld status.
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

// isSystemic reports whether err affects all writes, like kubeclient.IsSystemic. There is one exception: the admission
// policy denies a status whose observedGeneration is newer than the NodeConfig. This affects only one object. That
// denial is recognized by its text, because admission denials carry no structured cause.
func isSystemic(err error) bool {
	aheadOfObject := apierrors.IsForbidden(err) &&
		strings.Contains(err.Error(), "status.observedGeneration: is newer than the NodeConfig")
	return kubeclient.IsSystemic(err) && !aheadOfObject
}
