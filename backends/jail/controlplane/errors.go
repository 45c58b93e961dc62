package controlplane

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/tlspu/keel/backends/jail/controlplane/reject"
)

// A nodeError is a node's response to a forwarded request, if it is not a success.
type nodeError struct {
	node   string
	status int
	cause  error
}

func (e *nodeError) Error() string { return fmt.Sprintf("node %s: %v", e.node, e.cause) }

// statusOf returns the HTTP status of a request that has failed.
func statusOf(err error) int {
	if forwarded, ok := errors.AsType[*nodeError](err); ok {
		// Clients would take these for a success, or for a standby.
		if forwarded.status < http.StatusBadRequest || forwarded.status == http.StatusServiceUnavailable {
			return http.StatusBadGateway
		}

		return forwarded.status
	}

	rejected, ok := errors.AsType[*reject.Error](err)
	if !ok {
		return http.StatusInternalServerError
	}

	switch rejected.Reason {
	case reject.Invalid:
		return http.StatusBadRequest
	case reject.TooLarge:
		return http.StatusRequestEntityTooLarge
	case reject.Unauthenticated:
		return http.StatusUnauthorized
	case reject.Forbidden:
		return http.StatusForbidden
	case reject.NotFound:
		return http.StatusNotFound
	case reject.Conflict:
		return http.StatusConflict
	case reject.NoCapacity:
		return http.StatusInsufficientStorage
	case reject.Unavailable:
		return http.StatusServiceUnavailable
	case reject.NodeUnreachable:
		return http.StatusBadGateway
	default:
		return http.StatusInternalServerError
	}
}
