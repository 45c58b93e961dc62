package controlplane

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tlspu/keel/backends/jail/controlplane/reject"
)

func TestStatusOf(t *testing.T) {
	statuses := map[error]int{
		reject.Invalid.Errorf(""):                     400,
		reject.Unauthenticated.Errorf(""):             401,
		reject.Forbidden.Errorf(""):                   403,
		fmt.Errorf("%w", reject.Missing("jail", "a")): 404,
		reject.Conflict.Errorf(""):                    409,
		reject.TooLarge.Errorf(""):                    413,
		errors.New("a bug"):                           500,
		reject.NodeUnreachable.Errorf(""):             502,
		reject.Unavailable.Errorf(""):                 503,
		reject.NoCapacity.Errorf(""):                  507,
		&nodeError{status: 404}:                       404,
		&nodeError{status: 202}:                       502,
		&nodeError{status: 503}:                       502,
	}

	for err, want := range statuses {
		if got := statusOf(err); got != want {
			t.Errorf("%#v: got %d, want %d", err, got, want)
		}
	}
}
