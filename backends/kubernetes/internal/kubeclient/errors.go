package kubeclient

import (
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
)

// RecordResult stores the result of the latest read of a resource. It logs when the reads start to fail, fail for a
// different cause, or recover.
func (c *Client) RecordResult(resource string, err error) {
	c.mu.Lock()
	before := c.errs[resource]
	if err == nil {
		delete(c.errs, resource)
	} else {
		c.errs[resource] = err
	}
	c.mu.Unlock()

	LogChange(c.log, resource, before, err)
}

// LastError returns the error of the latest read of a resource, or nil. For a Watch, the resource's name is the result
// of Watch.String.
func (c *Client) LastError(resource string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.errs[resource]
}

// Err joins the current errors of all resources. If it is not nil, caches may be stale.
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	var errs []error
	for _, resource := range slices.Sorted(maps.Keys(c.errs)) {
		errs = append(errs, c.errs[resource])
	}

	return errors.Join(errs...)
}

// LogChange logs the result of a read if it differs from the previous result. That is the case if the reads have
// recovered, or if the new error has a different ErrorClass.
func LogChange(log *slog.Logger, resource string, before, err error) {
	switch {
	case err != nil && ErrorClass(before) != ErrorClass(err):
		log.Error("failed to read from the API server", "resource", resource, "err", err)
	case err == nil && before != nil:
		log.Info("API server reads recovered", "resource", resource)
	}
}

// explain adds the name of the watched resource to an error. For common causes, it also adds advice.
func (w watcher) explain(err error) error {
	err = StripURL(err)

	switch {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err):
		// The reflector alternates between list and watch; keep the message stable.
		reason := strings.NewReplacer(
			" cannot list ", " cannot read ",
			" cannot watch ", " cannot read ",
		).Replace(err.Error())

		return &ForbiddenError{
			Text: fmt.Sprintf("give the agent's ServiceAccount get, list and watch on %s: %s", w, reason),
			Err:  err,
		}
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf(
			"read %s: the API server does not accept the agent's token, which has expired or belongs to another cluster: %w",
			w, err)
	case apierrors.IsNotFound(err) && w.Namespace == "":
		return fmt.Errorf("read %s: resource not found; install the CRDs of this Keel version: %w", w, err)
	case errors.As(err, new(x509.UnknownAuthorityError)), errors.As(err, new(*x509.UnknownAuthorityError)):
		return fmt.Errorf("read %s: the API server's certificate is not signed by the agent's configured CA: %w",
			w, err)
	}

	var status apierrors.APIStatus
	if errors.As(err, &status) && status.Status().Code == http.StatusInternalServerError {
		return fmt.Errorf("read %s: API server error: %w", w, err)
	}

	return fmt.Errorf("read %s: %w", w, err)
}

// StripURL removes the request URL, which varies between retries, from an error.
func StripURL(err error) error {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok {
		return status
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		return unreachableError{request.Err}
	}

	return err
}

// ErrorClass groups errors that have the same cause but different texts, so that each
// cause is logged once.
func ErrorClass(err error) string {
	var status apierrors.APIStatus

	switch {
	case err == nil:
		return ""
	case errors.As(err, &status):
		return fmt.Sprint(status.Status().Code)
	case errors.As(err, new(x509.UnknownAuthorityError)), errors.As(err, new(x509.CertificateInvalidError)):
		return "certificate"
	default:
		return "unreachable"
	}
}

// ForbiddenError means that RBAC denies a watch.
type ForbiddenError struct {
	Text string
	Err  error
}

func (e *ForbiddenError) Error() string { return e.Text }
func (e *ForbiddenError) Unwrap() error { return e.Err }

// Newer reports whether the first resourceVersion is later than the second. It returns false if the two cannot be
// compared.
func Newer(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return err == nil && order > 0
}

// IsObjectNotFound reports whether err is a 404 for an object, as opposed to a missing
// CRD.
func IsObjectNotFound(err error) bool {
	return apierrors.IsNotFound(err) && !apierrors.HasStatusCause(err, metav1.CauseTypeUnexpectedServerResponse)
}

// IsSystemic reports whether err is not specific to one object, so that requests for other objects would fail in the
// same way. Examples are an unreachable server and a missing permission.
func IsSystemic(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return true
	}

	switch code := status.Status().Code; code {
	case http.StatusNotFound:
		return !IsObjectNotFound(err)
	case http.StatusForbidden, http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusTooManyRequests:
		return true
	default:
		return code >= http.StatusInternalServerError
	}
}
