package facts

import (
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/document"
)

// Parse reads facts written by a person: a mapping with the groups node, os, kernel and
// cluster in YAML or JSON. Names of facts are in lower case.
//
//	node:
//	  name: web-1
//	  labels: {role: web}
//	  externalIP: null # this node has none
//
// null means that there is no value; an omitted fact is unknown. Unknown and repeated
// keys and values of a wrong type are errors, all reported at once with their lines.
// The file may also contain a Node and the namespace kube-system as kubectl prints
// them.
func Parse(data []byte) (Facts, error) {
	f, given := Given(), Given()
	docs, err := document.Read(data)
	if err != nil {
		return f, err
	}
	var problems document.Problems
	seen := map[string]bool{}
	for _, v := range docs {
		var read, judged document.Problems
		kind := ""
		if k := v.Get("kind"); k != nil {
			kind = k.Text
		}
		switch {
		case seen[kind]:
			judged.Add(nil, "a second document of this kind; give one of facts, one Node, one Namespace")
		case kind == "":
			read = document.Decoder{Optional: true}.Decode(v, &given)
			judged = given.judge(v)
		case kind == "Node" || kind == "Namespace":
			judged = f.setObject(kind, v)
		default:
			judged.Add(document.Path{"kind"}, "must be Node or Namespace, or the keys of facts be given without a kind")
		}
		seen[kind] = true
		problems = append(problems, v.Locate(read, judged)...)
	}
	for _, fact := range f.Add(given) {
		problems.Add(nil, ".%s: is another one in the object of the same file", fact)
	}
	return f, problems.Err()
}

// judge validates the facts read from v, and records which have no value.
func (f *Facts) judge(v *document.Value) (ps document.Problems) {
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
				ps.Add(path, "is empty: write null where there is none, leave it out where you do not know")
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
				judgeLabels(&ps, path, value)
			}
		}
		if empty(value) {
			f.Unread[fact] = ""
		}
	})
	return ps
}

func judgeLabels(ps *document.Problems, path document.Path, labels map[string]string) {
	for key, value := range labels {
		if wrong := validation.IsQualifiedName(key); len(wrong) > 0 {
			ps.Add(path.Key(key), "is not a valid key of a label: %s", strings.Join(wrong, "; "))
		}
		if wrong := validation.IsValidLabelValue(value); len(wrong) > 0 {
			ps.Add(path.Key(key), "is not a valid value of a label: %s", strings.Join(wrong, "; "))
		}
	}
}
