// Package controller manages what concerns all nodes of a cluster: KataConfigs, and the
// summaries in the status of NodeConfigs.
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

// Kind returns the kind KataConfig for the command line. It has no targets on a machine.
func Kind() plugin.Kind {
	return plugin.Kind{
		Name: v1alpha1.KataConfigKind, Plural: "kataconfigs", ManagedBy: "in a cluster: use kubectl",
		Validate: validate, Targets: targets, Apply: apply,
	}
}

// apply refuses a KataConfig without asking for root first, as changes of a machine do.
func apply(_ context.Context, _ plugin.Env, doc plugin.Doc, _ bool) drift.Result {
	return drift.Result{Target: doc.Source, Err: errKubectl}
}

var errKubectl = errors.New("a KataConfig belongs in a cluster, not on a machine: use kubectl apply -f or kubectl diff -f")

// validate checks documents. If two have the same name, the later one gets an error.
func validate(_ context.Context, _ plugin.Env, docs []plugin.Doc) []error {
	errs := make([]error, len(docs))
	first := map[string]string{}
	for i, doc := range docs {
		c, err := v1alpha1.ReadKataConfig(doc.Value)
		if source, again := first[c.Name]; again && err == nil {
			err = fmt.Errorf("metadata.name: KataConfig %s is in %s already", c.Name, source)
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
