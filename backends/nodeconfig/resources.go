package nodeconfig

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/restart"
)

// skipped reports whether the condition of a rendered resource is false.
func skipped(r v1alpha1.Resource) bool { return r.When == "false" }

func hasTemplates(params map[string]string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(params)), v1alpha1.IsTemplate)
}

// withResources returns spec with the rendered resources of list.
func withResources(spec v1alpha1.NodeConfigSpec, list []v1alpha1.Resource) v1alpha1.NodeConfigSpec {
	if len(spec.Resources) == 0 {
		spec.Params = list[0].Params
		return spec
	}

	// Items move the later resources, so those have to keep their default names explicitly.
	if len(list) == len(spec.Resources) {
		for i, r := range spec.Resources {
			if len(r.Items) == 0 {
				list[i].Name = r.Name
			}
		}
	}

	spec.Resources = list

	return spec
}

// expand returns a resource once for each of its items, with names such as "users[ann]".
func expand(r v1alpha1.Resource) (each []v1alpha1.Resource) {
	if len(r.Items) == 0 {
		return []v1alpha1.Resource{r}
	}

	for _, item := range r.Items {
		one := r
		one.Name = r.Name + "[" + item + "]"
		one.Items = []string{item}

		each = append(each, one)
	}

	return each
}

// baseName returns the name by which others watch a resource, which is the same for all its items.
func baseName(name string) string {
	base, _, _ := strings.Cut(name, "[")
	return base
}

// resourceClaims returns the claims of each resource. partial is true if some are unknown.
func resourceClaims(
	spec v1alpha1.NodeConfigSpec,
	handlers *plugin.Registry[handler.Handler],
) (lists [][]handler.Claim, partial bool) {
	for _, r := range spec.AllResources() {
		var list []handler.Claim
		unknown := !skipped(r)

		h, err := handlers.Lookup(r.Type)
		if err == nil && !skipped(r) && !v1alpha1.IsTemplate(r.When) {
			list, unknown = claims.Of(h, r.Params)
		}

		lists = append(lists, list)
		partial = partial || unknown
	}

	return lists, partial
}

func (c *Config) setClaims(spec v1alpha1.NodeConfigSpec, handlers *plugin.Registry[handler.Handler]) {
	lists, partial := resourceClaims(spec, handlers)
	c.claims = slices.Concat(lists...)
	c.partial = partial
	c.commands = c.commandsOf(spec, handlers)
	c.declarations = declarationsOf(spec, handlers, c.marked)
}

// declarationsOf returns what a spec declares. Resources with templates are left out, and so are those
// whose parameters come from Secrets, which spec must have unrendered.
func declarationsOf(
	spec v1alpha1.NodeConfigSpec,
	handlers *plugin.Registry[handler.Handler],
	secret bool,
) claims.Declarations {
	if secret {
		return nil
	}

	declarations := claims.Declarations{}
	followers := map[string][]string{}

	for _, r := range spec.AllResources() {
		h, _ := handlers.Lookup(r.Type)
		for _, name := range handler.Describe(h, r.Params).Watches {
			followers[name] = append(followers[name], fmt.Sprint(r.Params))
		}
	}

	for _, r := range spec.AllResources() {
		h, err := handlers.Lookup(r.Type)
		if err == nil && !hasTemplates(r.Params) && !skipped(r) {
			declarations.Add(h, r.Params, slices.Concat(spec.Services, spec.Reload, followers[baseName(r.Name)]))
		}
	}

	return declarations
}

func hasUndo(o handler.Object) bool { return o.Script != nil && o.Script.Undo != "" }

// checkRelations rejects resources that contradict each other or watch a resource that does
// not precede them.
func checkRelations(problems *document.Problems, spec v1alpha1.NodeConfigSpec, handlers *plugin.Registry[handler.Handler]) {
	var names []string
	earlier := map[string]bool{}
	for at, r := range spec.AllResources() {
		if r.Name == restart.Field || r.Name == restart.HealthField {
			problems.Add(at.Key("name"), "%q is reserved for the state of spec.services: choose another name", r.Name)
		}

		named := r.Name != "" && spec.Resources[len(names)].Name != ""
		h, _ := handlers.Lookup(r.Type)

		described := handler.Describe(h, r.Params)
		watched := described.Watches

		switch {
		case named, r.Name == "": // the short form has the name of its NodeConfig
		case len(watched) > 0:
			problems.Add(at.Key("name"),
				"is required for a resource that runs on changes: a pending run is recorded under it")
		case slices.ContainsFunc(described.Objects, hasUndo):
			problems.Add(at.Key("name"), "is required for a command with undo: it tells an edit from a removal")
		}

		for _, name := range watched {
			if !earlier[name] && !v1alpha1.IsTemplate(name) {
				problems.Add(at.Key("params"), "%s is not the name of an earlier entry of spec.resources",
					document.Quote(name))
			}
		}

		names = append(names, r.Name)
		earlier[baseName(r.Name)] = named || earlier[baseName(r.Name)]
	}

	checkBarriers(problems, spec, handlers)

	if len(names) == 1 {
		return
	}

	lists, _ := resourceClaims(spec, handlers)
	if claim, first, second := claims.Overlap(lists); claim != "" {
		problems.Add(document.Path{"spec", "resources"}.Item(second),
			"%s and %s both manage %s: merge them, or select one with when",
			names[first], names[second], claim)
	}
}

// ManagesPackages reports whether one of the resources is a package.
func (c *Config) ManagesPackages() bool {
	return slices.ContainsFunc(c.claims, func(claim handler.Claim) bool { return claim.Kind == handler.KindPackage })
}
