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

// Heard records why what cannot be read, or nil if it can, and logs changes.
func (c *Client) Heard(what string, err error) {
	c.mu.Lock()
	before := c.troubles[what]
	if err == nil {
		delete(c.troubles, what)
	} else {
		c.troubles[what] = err
	}
	c.mu.Unlock()
	LogChange(c.log, what, before, err)
}

// Trouble returns the last error of what, or nil. For a Feed that is its String.
func (c *Client) Trouble(what string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.troubles[what]
}

// Err returns why what is known may be outdated: all errors that Heard has recorded.
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, what := range slices.Sorted(maps.Keys(c.troubles)) {
		errs = append(errs, c.troubles[what])
	}
	return errors.Join(errs...)
}

// LogChange logs the result of reading what if it is another problem than before.
func LogChange(log *slog.Logger, what string, before, err error) {
	switch {
	case err != nil && Class(before) != Class(err):
		log.Error("API server cannot be read", "what", what, "err", err)
	case err == nil && before != nil:
		log.Info("API server can be read again", "what", what)
	}
}

// explain adds advice to an error.
func (f feed) explain(err error) error {
	err = Bare(err)
	wrong := (*x509.UnknownAuthorityError)(nil)
	unknown := x509.UnknownAuthorityError{}
	switch {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err):
		// List and watch are refused alternately. Use one text, so that it is logged
		// once.
		reason := strings.NewReplacer(" cannot list ", " cannot read ", " cannot watch ", " cannot read ").Replace(err.Error())
		return &Forbidden{fmt.Sprintf("give the %s's ServiceAccount get, list and watch on %s: %s", f.client.who, f, reason), err}
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("read %s: the API server does not accept the %s's token: it has expired, or is of another cluster: %w", f, f.client.who, err)
	case apierrors.IsNotFound(err) && f.Namespace == "":
		return fmt.Errorf("read %s: the API server does not know this resource: is the CRD installed, of this version? %w", f, err)
	case errors.As(err, &unknown), errors.As(err, &wrong):
		return fmt.Errorf("read %s: the API server's certificate is not of the authority that the %s was given: %w", f, f.client.who, err)
	}
	if status := apierrors.APIStatus(nil); errors.As(err, &status) && status.Status().Code == http.StatusInternalServerError {
		return fmt.Errorf("read %s: the API server has a problem: %w", f, err)
	}
	return fmt.Errorf("read %s: %w", f, err)
}

// Bare removes the request's URL from an error, because it differs each time.
func Bare(err error) error {
	if request := (*url.Error)(nil); errors.As(err, &request) {
		return silent{request.Err}
	}
	return err
}

// Class groups errors that are the same problem for an operator, so that it is logged
// once: a list and a watch are refused with different texts, and an unreachable server
// gives many.
func Class(err error) string {
	if status := apierrors.APIStatus(nil); errors.As(err, &status) {
		return fmt.Sprint(status.Status().Code)
	}
	unknown, invalid := x509.UnknownAuthorityError{}, x509.CertificateInvalidError{}
	switch {
	case err == nil:
		return ""
	case errors.As(err, &unknown), errors.As(err, &invalid):
		return "certificate"
	}
	return "unreachable"
}

// Forbidden is the error for something that this program has no permission to read.
type Forbidden struct {
	Text string
	Err  error
}

func (e *Forbidden) Error() string { return e.Text }
func (e *Forbidden) Unwrap() error { return e.Err }

// Newer reports whether a resourceVersion is later than another. It is false if they
// cannot be compared.
func Newer(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return err == nil && order > 0
}

// Missing reports whether the server knows the resource but not the object.
func Missing(err error) bool {
	return apierrors.IsNotFound(err) && !apierrors.HasStatusCause(err, metav1.CauseTypeUnexpectedServerResponse)
}

// General reports whether requests for other objects would get the same error.
func General(err error) bool {
	status := apierrors.APIStatus(nil)
	if !errors.As(err, &status) {
		return true
	}
	switch code := status.Status().Code; code {
	case http.StatusNotFound:
		return !Missing(err)
	case http.StatusForbidden, http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusTooManyRequests:
		return true
	default:
		return code >= http.StatusInternalServerError
	}
}
