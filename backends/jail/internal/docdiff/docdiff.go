// Package docdiff compares a document with its stored version, for keel diff.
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

// Compare compares a document with the stored one, and requires the workload to have converged.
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

// addFields adds the leaves of two trees. A list counts as one leaf.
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

// WithoutPEM replaces the key by a digest, and also the certificate, whose file may include the key.
func WithoutPEM(doc apijail.Ingress) apijail.Ingress {
	for _, field := range []*string{&doc.Spec.TLS.Certificate, &doc.Spec.TLS.Key} {
		if *field != "" {
			*field = "sha256:" + pki.Fingerprint([]byte(*field))[:16]
		}
	}

	return doc
}
