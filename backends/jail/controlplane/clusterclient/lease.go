package clusterclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/wait"
)

// leaseInterval is the time between two requests for a lease that another node holds.
const leaseInterval = 500 * time.Millisecond

// WithLease calls the given function while this node holds the lease for a backup repository, so that no other node
// creates the same repository at once. If another node holds the lease, WithLease waits for up to
// [clusterapi.LeaseDuration]. The client must have the credentials of a node.
func (c *Client) WithLease(ctx context.Context, repository string, create func(context.Context) error) error {
	node := c.context.Load().Name
	request := clusterapi.LeaseRequest{Repository: repository}

	var lease clusterapi.Lease

	poll := wait.Poll{Interval: leaseInterval, Timeout: clusterapi.LeaseDuration}
	err := poll.Until(ctx, func() (bool, error) {
		err := c.Call(ctx, jailapi.AcquireLease, node, request, &lease)

		return lease.Holder == node, err
	})

	switch {
	case errors.Is(err, wait.ErrTimeout):
		return fmt.Errorf("node %s is still creating the repository: see the backups of its volumes", lease.Holder)
	case err != nil:
		// Do not pass on the status of err. It describes this node's request, and not the request that needs the lease.
		return jailapi.Internal.Errorf("the control plane has not permitted creating the repository: %w", err)
	}

	// Use only half of the lease, because up to a minute of it may have passed before the response arrived.
	limited, cancel := context.WithTimeout(ctx, clusterapi.LeaseDuration/2)
	defer cancel()

	err = create(limited)
	_ = c.Call(ctx, jailapi.ReleaseLease, node, request, &lease) // if this fails, the lease expires by itself

	return err
}
