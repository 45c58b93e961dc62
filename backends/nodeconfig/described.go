package nodeconfig

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// A describedSpec is a spec together with each handler's description of its resource. The spec may be invalid.
type describedSpec struct {
	*v1alpha1.NodeConfigSpec

	all []describedResource
}

type describedResource struct {
	v1alpha1.Resource

	at        document.Path
	handler   handler.Handler // nil if typeErr is set
	typeErr   error
	described handler.Resource
}

func describeSpec(spec *v1alpha1.NodeConfigSpec, handlers *plugin.Registry[handler.Handler]) describedSpec {
	s := describedSpec{NodeConfigSpec: spec}

	for at, r := range spec.AllResources() {
		one := describeResource(r, handlers)
		one.at = at

		s.all = append(s.all, one)
	}

	return s
}

func describeResource(r v1alpha1.Resource, handlers *plugin.Registry[handler.Handler]) describedResource {
	h, err := handlers.Lookup(r.Type)

	return describedResource{Resource: r, handler: h, typeErr: err, described: handler.Describe(h, r.Params)}
}

// claims returns the files and other objects that each resource manages (its claims). The second result is true if some
// claims are unknown.
func (s describedSpec) claims() (lists [][]handler.Claim, partial bool) {
	for _, r := range s.all {
		var list []handler.Claim
		unknown := !skipped(r.Resource)

		if !skipped(r.Resource) && !v1alpha1.IsTemplate(r.When) {
			list, unknown = claims.Of(r.handler, r.described)
		}

		lists = append(lists, list)
		partial = partial || unknown
	}

	return lists, partial
}

// declarations returns a digest of the desired state of each file, package and so on in the spec.
// Two NodeConfigs may manage the same thing if their digests are equal.
//
// No Secret data may enter a digest. The result is therefore nil if secret is true, and omits
// resources that still contain templates. The caller must leave values from Secrets unrendered.
func (s describedSpec) declarations(secret bool) claims.Declarations {
	if secret {
		return nil
	}

	declarations := claims.Declarations{}
	followers := map[string][]string{}

	for _, r := range s.all {
		for _, name := range r.described.Watches {
			followers[name] = append(followers[name], fmt.Sprint(r.Params))
		}
	}

	for _, r := range s.all {
		if !hasTemplates(r.Params) && !skipped(r.Resource) {
			declarations.Add(r.handler, r.described, slices.Concat(s.Services, s.Reload, followers[baseName(r.Name)]))
		}
	}

	return declarations
}
