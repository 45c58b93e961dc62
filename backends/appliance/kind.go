// Package appliance compares an appliance with its description. Each section of an
// instance document is a target. The observed side comes from the host's files and,
// on a running system, from query commands. The package changes nothing and reads no
// secrets.
//
// The table in api/appliance defines which fields exist and how they are compared; readers
// lists what reads them on a host. A field that no reader covers is not compared.
package appliance

import (
	"context"
	"fmt"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Kind returns the kind of instance documents. Their targets can only be compared.
func Kind() plugin.Kind {
	return plugin.Kind{Name: "Instance", Validate: validate, Targets: instanceTargets}
}

// validate checks each document without access to a host or to the secret files.
// The exit code is 2 for an unreadable document and 3 for an invalid one.
func validate(_ context.Context, env plugin.Env, docs []plugin.Doc) []error {
	errs := make([]error, len(docs))
	for i, doc := range docs {
		_, errs[i] = parse(env, doc)
	}
	return errs
}

func parse(env plugin.Env, doc plugin.Doc) (*apispec.Spec, error) {
	spec, err := apispec.Read(doc.Value)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	for _, w := range spec.Warnings {
		if env.Note != nil {
			env.Note(doc.Source, w)
		}
	}
	return spec, report.Invalid(spec.Validate().Err())
}

// instanceTargets returns a target for each section of the document. A host has one
// instance document, so a second one becomes an error.
func instanceTargets(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	h := observe.NewHost(env)
	var all []drift.Target
	first := ""
	for _, doc := range docs {
		spec, err := parse(env, doc)
		if err == nil && first != "" {
			err = report.Invalid(fmt.Errorf("only one instance spec is allowed, and %s was already given", first))
		}
		if err != nil {
			all = append(all, drift.Refused(doc.Source, err))
			continue
		}
		first = doc.Source
		all = append(all, targets(spec, h)...)
	}
	return all, nil
}
