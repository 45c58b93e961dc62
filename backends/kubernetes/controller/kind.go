package controller

import (
	"context"
	"errors"
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Kind describes the KataConfig kind to the CLI, which can validate a KataConfig but cannot apply one.
func Kind() plugin.Kind {
	return plugin.Kind{
		Name:      v1alpha1.KataConfigKind,
		Plural:    "kataconfigs",
		ManagedBy: "in a cluster: use kubectl",
		Validate:  validate,
		Targets:   targets,
		Apply:     apply,
	}
}

// apply rejects every KataConfig immediately. Without this function, the CLI would first demand root privileges.
func apply(_ context.Context, _ plugin.Env, docs []plugin.Doc, results *report.Results) {
	for _, doc := range docs {
		results.Add(drift.Result{Target: doc.Source, Err: errKubectl})
	}
}

var errKubectl = errors.New("a KataConfig belongs in a cluster, not on a machine: use kubectl apply -f or kubectl diff -f")

// validate returns one error for each document, which is nil if the document is valid. If two documents have the same
// name, the later one gets the error.
func validate(_ context.Context, _ plugin.Env, docs []plugin.Doc) []error {
	errs := make([]error, len(docs))
	first := map[string]string{}
	for i, doc := range docs {
		c, err := v1alpha1.ReadKataConfig(doc.Value)
		source, duplicate := first[c.Name]
		if duplicate && err == nil {
			err = fmt.Errorf("metadata.name: KataConfig %s is already defined in %s", c.Name, source)
		} else if err == nil {
			first[c.Name] = doc.Source
		}

		errs[i] = report.Invalid(err)
	}

	return errs
}

func targets(ctx context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	list := make([]drift.Target, len(docs))
	for i, err := range validate(ctx, env, docs) {
		if err == nil {
			err = errKubectl
		}

		list[i] = drift.Refused(docs[i].Source, err)
	}

	return list, nil
}
