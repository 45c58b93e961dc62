package v1alpha1

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/document"
)

// A Resource is one entry of spec.resources, such as a file, a package or a service.
type Resource struct {
	// Name identifies the resource in statuses, Events and diffs. It must be unique within
	// the NodeConfig. Defaults to the type and the index, as in file[2].
	// +optional
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:Pattern=`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`
	Name string `json:"name,omitempty"`
	// Type names the handler that manages the resource, such as file. `keel handlers` lists the handlers.
	// +required
	// +kubebuilder:validation:MaxLength=63
	// +kubebuilder:validation:Pattern=`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`
	Type string `json:"type"`
	// Params are the handler's parameters. A value is a string, a boolean or a list of strings;
	// put numbers in quotes. A string that contains "{{" is a template.
	// +optional
	// +kubebuilder:validation:MaxProperties=256
	// +kubebuilder:validation:Schemaless
	// +kubebuilder:validation:Type=object
	// +kubebuilder:pruning:PreserveUnknownFields
	Params Params `json:"params,omitempty"`
	// When is a template that yields "true" or "false". The resource is skipped on nodes
	// where it is false. Defaults to true.
	// +optional
	// +kubebuilder:validation:Pattern=`^(true|false|[\s\S]*\{\{[\s\S]*)$`
	When string `json:"when,omitempty"`
	// Items repeats the resource once for each entry of this list. The templates of the resource can use the current
	// entry as .Item.
	// +optional
	// +listType=set
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=64
	// +kubebuilder:validation:items:MinLength=1
	// +kubebuilder:validation:items:MaxLength=256
	Items []string `json:"items,omitempty"`
}

// AllResources yields each resource with its path in the document. A resource without a name gets its default name,
// such as file[2]. A spec in the short form (Type and Params) yields one resource, whose name is empty.
func (s *NodeConfigSpec) AllResources() iter.Seq2[document.Path, Resource] {
	return func(yield func(document.Path, Resource) bool) {
		if len(s.Resources) == 0 && s.Type != "" {
			yield(document.Path{"spec"}, Resource{Type: s.Type, Params: s.Params})
		}

		for i, r := range s.Resources {
			r.Name = cmp.Or(r.Name, fmt.Sprintf("%s[%d]", r.Type, i))
			if !yield(document.Path{"spec", "resources"}.Item(i), r) {
				return
			}
		}
	}
}

func checkResources(ps *document.Problems, spec *NodeConfigSpec) {
	list := document.Path{"spec", "resources"}
	if spec.Resources != nil && (spec.Type != "" || spec.Params != nil) {
		ps.Add(list,
			"cannot be combined with spec.type and spec.params: move those two fields into an entry of this list")
	}
	if !atMost(ps, list, len(spec.Resources), MaxResources) {
		return
	}

	if len(spec.Resources) == 0 && spec.Type == "" {
		ps.Add(document.Path{"spec", "type"}, "must name a handler, such as file or package")
	}

	for at, r := range spec.AllResources() {
		if r.Type == "" {
			ps.Add(at.Key("type"), "must name a handler, such as file or package")
		}

		r.Params.check(ps, at.Key("params"))

		checkItems(ps, at.Key("items"), r.Items)

		isConstant := r.When == "" || r.When == "true" || r.When == "false"
		if !isConstant && !IsTemplate(r.When) {
			ps.Add(at.Key("when"), `must be a template that yields true or false, as in '{{ eq .OS.ID "debian" }}'`)
		}
	}

	seen := map[string]bool{}
	for i, r := range spec.Resources {
		if r.Name == "" {
			continue
		}

		at := list.Item(i).Key("name")
		switch {
		case len(validation.IsDNS1123Label(r.Name)) > 0:
			ps.Add(at, "%s is not a valid name: use lower case letters, digits and '-', at most 63 characters",
				document.Quote(r.Name))
		case seen[r.Name]:
			ps.Add(at, "%s is used twice", document.Quote(r.Name))
		}

		seen[r.Name] = true
	}
}

func checkItems(ps *document.Problems, at document.Path, items []string) {
	if items != nil && len(items) == 0 {
		ps.Add(at, "must not be empty")
	}
	if !atMost(ps, at, len(items), MaxItems) {
		return
	}

	for i, item := range items {
		switch {
		case item == "" || len(item) > MaxItem:
			ps.Add(at.Item(i), "must have 1 to %d characters", MaxItem)
		case slices.Contains(items[:i], item):
			ps.Add(at.Item(i), "%s is listed twice", document.Quote(item))
		}
	}
}
