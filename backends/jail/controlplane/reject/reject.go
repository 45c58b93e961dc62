// Package reject defines the errors with which the control plane refuses a request. They say why,
// and leave it to the API layer to choose an HTTP status.
package reject

import "fmt"

// A Reason classifies a rejection.
type Reason int

// The reasons for a rejection.
const (
	Invalid         Reason = iota + 1 // the request is wrong in any state of the cluster
	TooLarge                          // the request exceeds a size limit
	Unauthenticated                   // the certificate or token is not valid
	Forbidden                         // the role does not allow the request
	NotFound                          // the object does not exist
	Conflict                          // the state of the object does not allow the request
	NoCapacity                        // addresses or a node's resources are used up
	Unavailable                       // this control plane cannot answer, but another one may
	NodeUnreachable                   // the request needs a node that does not answer
)

// An Error is a rejected request. Its text is meant for the client.
type Error struct {
	Reason Reason
	Text   string
}

func (e *Error) Error() string { return e.Text }

// Errorf returns an *[Error] with this reason.
func (r Reason) Errorf(format string, args ...any) error {
	return &Error{Reason: r, Text: fmt.Sprintf(format, args...)}
}

// Missing returns the [NotFound] error for an object, such as the "node" with a name.
func Missing(kind, name string) error {
	return NotFound.Errorf("the cluster has no %s %q", kind, name)
}
