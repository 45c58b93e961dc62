package jailapi

import (
	"errors"
	"fmt"
	"net/http"
)

// A Reason classifies an [Error]. Its value is the HTTP status of the response.
type Reason int

// The reasons why a request fails.
const (
	Invalid         Reason = http.StatusBadRequest            // the request is wrong, or not allowed on this host
	Unauthenticated Reason = http.StatusUnauthorized          // the certificate or token is not valid
	Forbidden       Reason = http.StatusForbidden             // the role does not allow the request
	NotFound        Reason = http.StatusNotFound              // the object or the endpoint does not exist
	Conflict        Reason = http.StatusConflict              // the state of the object does not allow the request
	Gone            Reason = http.StatusGone                  // the caller is a node that has been removed from the cluster
	TooLarge        Reason = http.StatusRequestEntityTooLarge // the request exceeds a size limit
	Internal        Reason = http.StatusInternalServerError   // any failure without another reason
	NotImplemented  Reason = http.StatusNotImplemented        // the endpoint is reserved
	UpstreamFailed  Reason = http.StatusBadGateway            // a node, a registry or a backup repository has failed
	Unavailable     Reason = http.StatusServiceUnavailable    // try again later, or at another control plane
	NoCapacity      Reason = http.StatusInsufficientStorage   // space, memory, CPU or addresses are used up
)

// An Error is the body of a response with status 400 or higher. The message names the object, and says what is wrong
// and what to do.
type Error struct {
	Reason  Reason `json:"-" yaml:"-"` // sent as the status
	Message string `json:"error" yaml:"error"`

	cause error
}

// NewError returns an error for use as a sentinel. Callers can then use [errors.Is] to distinguish it from other errors
// with the same reason.
func NewError(reason Reason, message string) *Error {
	return &Error{Reason: reason, Message: message}
}

// Errorf formats a message like [fmt.Errorf], and returns an *[Error] with reason r. If the result wraps an error that
// has another reason, r takes precedence.
func (r Reason) Errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)

	return &Error{Reason: r, Message: err.Error(), cause: err}
}

// Withf returns an *[Error] with the reason of e and a new message. The result matches e in [errors.Is].
func (e *Error) Withf(format string, args ...any) error {
	return &Error{Reason: e.Reason, Message: fmt.Sprintf(format, args...), cause: e}
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the cause, which is not sent to clients.
func (e *Error) Unwrap() error { return e.cause }

// ReasonOf returns the reason of the first *[Error] in err's chain, or [Internal] if the chain contains none. It
// returns 0 if err is nil.
func ReasonOf(err error) Reason {
	if err == nil {
		return 0
	}

	if known, ok := errors.AsType[*Error](err); ok {
		return known.Reason
	}

	return Internal
}
