package handler

import (
	"context"

	"github.com/tlspu/keel/core/drift"
)

// Plain is the minimal handler interface for custom builds. It has no Observe method and
// accesses the host itself, with host.OpenTree and command.At.
type Plain interface {
	Name() string
	Validate(params map[string]string) error
	Ensure(ctx context.Context, root string, params map[string]string) (changed bool, err error)
}

// Adapt turns a Plain handler into a Handler, which is also a Describer if p is. A Plain handler
// cannot detect drift, so every run that may change the host calls its Ensure. Reports show a
// single field, "applied", which is unknown until that call has succeeded.
func Adapt(p Plain) Handler {
	if d, ok := p.(Describer); ok {
		return struct {
			adapted
			Describer
		}{adapted{p}, d}
	}

	return adapted{p}
}

// applied is the name of the only field that reports show for a Plain handler. It says whether
// Ensure has succeeded in this run.
const applied = "applied"

type adapted struct{ Plain }

func (a adapted) Observe(context.Context, Request) (declared, observed drift.State, err error) {
	path := drift.Path{applied}

	unknown := drift.Unknown{
		Kind:   drift.Unsupported,
		Reason: "the handler " + a.Name() + " does not support read-only checks",
	}

	return drift.State{{Path: path, Value: true}}, drift.State{{Path: path, Value: unknown}}, nil
}

func (a adapted) Ensure(ctx context.Context, c Call) (changed bool, err error) {
	return a.Plain.Ensure(ctx, c.root, c.Params)
}

func (adapted) plain() {}

// IsPlain reports whether a handler was made by Adapt, and so cannot observe the host.
func IsPlain(h Handler) bool {
	_, is := h.(interface{ plain() })
	return is
}
