package facts

import (
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/document"
)

// DefaultFile is the path of a host's own facts file.
const DefaultFile = "/etc/keel/facts.yaml"

// Parse reads a facts file: a YAML or JSON mapping with the groups node, os, kernel, cluster and vars.
//
//	node:
//	  name: web-1
//	  labels: {role: web}
//	  externalIP: null # this node has none
//
// A null marks a fact as unset, whereas an omitted fact is unknown. Unknown keys, repeated keys and values of the
// wrong type are errors. Parse reports all errors at once, with their line numbers. The file may also contain a Node
// and the Namespace kube-system, as kubectl prints them.
func Parse(data []byte) (Facts, error) {
	f := Empty()
	given := Empty()

	docs, err := document.Read(data)
	if err != nil {
		return f, err
	}

	var problems document.Problems
	seen := map[string]bool{}
	for _, v := range docs {
		var read, invalid document.Problems
		kind := ""
		if k := v.Get("kind"); k != nil {
			kind = k.Text
		}

		switch {
		case seen[kind]:
			invalid.Add(nil, "duplicate document: at most one facts mapping, one Node and one Namespace are allowed")
		case kind == "":
			read = document.Decoder{Optional: true}.Decode(v, &given)
			invalid = given.validate(v)
		case kind == "Node" || kind == "Namespace":
			invalid = f.setObject(kind, v)
		default:
			invalid.Add(document.Path{"kind"}, "must be Node or Namespace; omit kind for a facts mapping")
		}

		seen[kind] = true
		problems = append(problems, v.Locate(read, invalid)...)
	}

	for _, fact := range f.Add(given) {
		problems.Add(nil, ".%s: conflicts with the object in the same file", fact)
	}

	return f, problems.Err()
}

// validate checks the facts that were decoded from v, and records which of them the file explicitly declares as unset.
func (f *Facts) validate(v *document.Value) (ps document.Problems) {
	each(f, func(group, field reflect.StructField, value reflect.Value) {
		path := document.Path{group.Tag.Get("json"), field.Tag.Get("json")}
		at := v.Get(path[0]).Get(path[1])
		if at == nil {
			return
		}

		fact := group.Name + "." + field.Name
		switch value := value.Interface().(type) {
		case string:
			if value == "" && !at.IsNull() {
				ps.Add(path, "is empty: write null if it is unset, or omit it if it is unknown")
			}
		case []Address:
			for i, a := range value {
				if a.Type == "" || a.Address == "" {
					ps.Add(path.Item(i), "must have type and address")
				}
			}
		case []Taint:
			for i, t := range value {
				if t.Key == "" || t.Effect == "" {
					ps.Add(path.Item(i), "must have key and effect")
				}
			}
		case map[string]string:
			if fact == "Node.Labels" {
				validateLabels(&ps, path, value)
			}
		}

		if empty(value) {
			f.Unavailable[fact] = ""
		}
	})

	return ps
}

func validateLabels(ps *document.Problems, path document.Path, labels map[string]string) {
	for key, value := range labels {
		if wrong := validation.IsQualifiedName(key); len(wrong) > 0 {
			ps.Add(path.Key(key), "is not a valid label key: %s", strings.Join(wrong, "; "))
		}
		if wrong := validation.IsValidLabelValue(value); len(wrong) > 0 {
			ps.Add(path.Key(key), "is not a valid label value: %s", strings.Join(wrong, "; "))
		}
	}
}
