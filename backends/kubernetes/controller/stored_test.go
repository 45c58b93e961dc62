package controller

import (
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestOwnership_storedFormat(t *testing.T) {
	scope := ownerScope{Kind: "ScheduledMachine", Namespace: "machines", Cluster: "edge"}

	statetest.Check(t, "controller", kata.OwnerAnnotation, ownershipFormat(), ownership{
		ownerRef: ownerRef{ownerScope: scope, Name: "worker-1"},
		Released: true,
		Restored: "0123abcd",
	})
}
