package service

import (
	"context"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// Restart is the handler for a resource that means "restart the NodeConfig's services now", instead
// of after the last resource. The handler itself does nothing; package nodeconfig performs the
// restarts.
type Restart struct{ handler.AlwaysReversible }

// Name returns "restart".
func (Restart) Name() string { return "restart" }

// Params returns no parameters. The units to restart come from spec.services and spec.reload.
func (Restart) Params() []handler.Param { return nil }

// Describe reports that the resource manages nothing. It sets Barrier, which makes the NodeConfig
// restart its services when it reaches this resource.
func (Restart) Describe(map[string]string) handler.Resource {
	return handler.Resource{Barrier: true}
}

// Validate accepts everything.
func (Restart) Validate(map[string]string) error { return nil }

// Observe returns no fields.
func (Restart) Observe(context.Context, handler.Request) (declared, observed drift.State, err error) {
	return nil, nil, nil
}

// Ensure changes nothing.
func (Restart) Ensure(context.Context, handler.Call) (changed bool, err error) { return false, nil }
