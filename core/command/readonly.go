package command

import (
	"context"
	"fmt"
)

// ReadOnly is a Runner that refuses all commands except queries. Use it for diff, Plan and dry runs.
type ReadOnly struct{ next Runner }

// NewReadOnly returns a Runner that passes only queries to r.
func NewReadOnly(r Runner) ReadOnly { return ReadOnly{next: r} }

// Run runs a query. It returns an error for any other command.
func (r ReadOnly) Run(ctx context.Context, c Cmd) ([]byte, error) {
	if !c.Query {
		return nil, fmt.Errorf("run %s: refused: only read-only commands are allowed here", c)
	}
	return r.next.Run(ctx, c)
}
