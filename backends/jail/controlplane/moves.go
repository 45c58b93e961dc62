package controlplane

import (
	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
)

func moveVolume(r *request) (any, error) {
	var move clusterapi.MoveRequest
	if err := r.decode(&move, maxDocument); err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence()

		return c.Moves().Begin(r.name, move)
	})
}

func cancelMove(r *request) (any, error) {
	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence()

		return c.Moves().Cancel(r.name)
	})
}
