// Package docdiff compares a document with its stored version, field by field. The control plane, and the agent of a
// single host for its Ingresses, call [Compare] to answer keel diff.
package docdiff

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
)

func compact(value any) string {
	data, _ := json.Marshal(value) // documents consist of plain data

	return string(data)
}

// asTree converts a document to the maps, lists and plain values of its JSON form.
func asTree(doc any) (tree any) {
	_ = json.Unmarshal([]byte(compact(doc)), &tree) // it was just encoded

	return tree
}

// Compare returns a field-by-field diff between doc and its stored version, which is ignored if
// exists is false. converged says whether the running workload matches the stored version, and is
// added to the diff as an extra field. conflict is the reason why doc would be refused, or nil.
func Compare(doc, stored any, exists bool, converged jailapi.Field, conflict error) jailapi.Comparison {
	converged.Path = []string{"converged"}
	comparison := jailapi.Comparison{
		Declared: []jailapi.Field{{Path: converged.Path, Value: true}},
		Observed: []jailapi.Field{converged},
		Conflict: report.OneLine(conflict),
	}

	declared := asTree(doc)

	var observed any
	if exists {
		observed = asTree(stored)
	}

	addFields(&comparison, nil, declared, observed)

	if !reflect.DeepEqual(declared, observed) {
		comparison.Steps = []jailapi.Step{{Text: "store the document", Result: report.Changed}}
	}

	return comparison
}

// addFields walks two JSON trees, and adds a declared and an observed field to comparison for each leaf. A list is
// treated as one leaf, and is withheld entirely if any of its items is sensitive.
func addFields(comparison *jailapi.Comparison, path []string, declared, observed any) {
	declaredMembers, _ := declared.(map[string]any)
	observedMembers, _ := observed.(map[string]any)

	if declaredMembers != nil || observedMembers != nil {
		keys := slices.AppendSeq(slices.Collect(maps.Keys(declaredMembers)), maps.Keys(observedMembers))
		slices.Sort(keys)

		for _, key := range slices.Compact(keys) {
			addFields(comparison, append(slices.Clip(path), key), declaredMembers[key], observedMembers[key])
		}

		return
	}

	declaredText := strings.Trim(compact(declared), `"`)
	observedText := strings.Trim(compact(observed), `"`)

	if holdsSecret(declared) || holdsSecret(observed) {
		declaredText = apijail.Withheld
		observedText = apijail.Withheld
		if !reflect.DeepEqual(declared, observed) {
			observedText += ", different"
		}
	}

	comparison.Declared = append(comparison.Declared, jailapi.Field{Path: path, Value: declaredText})
	comparison.Observed = append(comparison.Observed, jailapi.Field{Path: path, Value: observedText})
}

func holdsSecret(value any) bool {
	items, _ := value.([]any)

	return slices.ContainsFunc(items, func(item any) bool {
		fields, _ := item.(map[string]any)

		return fields["sensitive"] == true
	})
}

// WithoutPEM returns a copy of an Ingress in which digests replace the TLS key and the certificate, so that a diff does
// not reveal the key. The certificate is replaced too, because its file may include the key.
func WithoutPEM(doc apijail.Ingress) apijail.Ingress {
	for _, field := range []*string{&doc.Spec.TLS.Certificate, &doc.Spec.TLS.Key} {
		if *field != "" {
			*field = "sha256:" + pki.Fingerprint([]byte(*field))[:16]
		}
	}

	return doc
}
