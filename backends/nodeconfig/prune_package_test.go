package nodeconfig

import (
	"context"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// serverPackage is a handler for one package. If refusal is set, the package cannot be removed.
type serverPackage struct {
	installed bool
	refusal   error
}

func (*serverPackage) Name() string { return "server" }

func (*serverPackage) Params() []handler.Param {
	return []handler.Param{{Name: "name", Kind: "string"}}
}

func (*serverPackage) Validate(map[string]string) error { return nil }

func (*serverPackage) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{ID: handler.Claim{Kind: handler.KindPackage, Name: params["name"]}, Params: params})
}

func (p *serverPackage) Observe(context.Context, handler.Request) (declared, observed drift.State, err error) {
	field := drift.Path{"installed"}

	return drift.State{{Path: field, Value: true}}, drift.State{{Path: field, Value: p.installed}}, nil
}

func (p *serverPackage) Ensure(context.Context, handler.Call) (changed bool, err error) {
	changed = !p.installed
	p.installed = true

	return changed, nil
}

func (p *serverPackage) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	if !p.installed {
		return handler.ObjectState{"name": req.Params["name"], "ensure": "absent"}, nil
	}

	return handler.ObjectState{"name": req.Params["name"]}, nil
}

func (p *serverPackage) PreviewPrune(context.Context, handler.Request, []handler.ObjectState) (handler.Preview, error) {
	return handler.Preview{}, p.refusal
}

func (p *serverPackage) Restore(context.Context, handler.Call, []handler.ObjectState) error {
	p.installed = p.refusal != nil
	return p.refusal
}

func TestPrune_keepsTheConfigurationOfAPackageThatRemains(t *testing.T) {
	for want, refusal := range map[string]error{"": nil, "text": &handler.KeptError{Reason: "other packages need it"}} {
		w := newRecipeHost(t)
		w.Env.Handlers.Register("server", &serverPackage{refusal: refusal})

		fileAt := func(name string) string { return resourceOf("file", "path: "+name+", content: text") }
		doc := pruned("one", fileAt("/etc/earlier"), resourceOf("server", "name: vault"), fileAt("/etc/password"), fileAt("/etc/htpasswd"))

		w.converge(t, strings.Replace(doc, "prune: true", "prune: true, services: [a.service]", 1))
		w.converge(t, pruned("one"))

		w.expect(t, "/etc/password", want)
		w.expect(t, "/etc/earlier", "")
		w.expect(t, "/etc/htpasswd", "") // grants access
	}
}
