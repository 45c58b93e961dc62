package rolloutcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/backends/kubernetes/controller"
)

// defaultNamespace is the namespace in which Keel's manifests install the controller.
const defaultNamespace = "keel-system"

// electionTime is how long the controller may be without a leader before a warning is printed. The controller loses its
// leader when a rollout restarts the etcd behind its API server.
const electionTime = 3 * time.Minute

var errNoController = errors.New("no controller is running, so no node gets a slot and the status is not updated: " +
	"see kubectl get pods -A -l " + controller.NameLabel + "=" + controller.LeaseName)

// lacksController reports whether it is certain that no controller is running. It returns false if the controller's
// Lease cannot be read.
func (s *session) lacksController(ctx context.Context) bool {
	if s.leaseNamespaces == nil {
		var leases coordinationv1.LeaseList

		s.leaseSearchErr = s.List(ctx, &leases, client.MatchingFields{"metadata.name": controller.LeaseName})
		s.leaseNamespaces = []string{defaultNamespace}

		for _, lease := range leases.Items {
			s.leaseNamespaces = append(s.leaseNamespaces, lease.Namespace)
		}
	}

	presence, err := s.lease.Read(ctx, s, s.now(), s.leaseNamespaces...)
	mayBeElsewhere := s.leaseSearchErr != nil && presence.Renewed.IsZero()

	if presence.Running {
		s.controllerSeen = s.now()
	}

	return err == nil && !presence.Running && !presence.Forbidden && !mayBeElsewhere
}

// warnOfMissingController prints a warning if no controller is running, for commands that depend on the controller. It
// prints nothing while the controller may just be electing a new leader.
func (s *session) warnOfMissingController(ctx context.Context) {
	mayBeElecting := s.outage.isRecent(s.now()) || s.now().Sub(s.controllerSeen) < electionTime

	if s.lacksController(ctx) && !mayBeElecting {
		s.warn(errNoController.Error())
	}
}

// withCause takes the error of a command that stopped waiting before the rollout was complete. If no controller is
// running, it adds that to the error as the likely cause.
func (s *session) withCause(ctx context.Context, err error) error {
	if s.lacksController(ctx) {
		return fmt.Errorf("%w; %w", err, errNoController)
	}

	return err
}
