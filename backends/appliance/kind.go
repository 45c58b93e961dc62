// Package appliance is the backend for appliances: Debian systems that run a single application and are described by an
// instance spec. Kind lets keel validate, keel diff and keel apply accept such specs, Commands adds commands such as
// keel inspect and keel spec apply, and Schemas describes the documents. Package plugins/all registers all three.
//
// The field table in api/appliance defines which fields exist and how they are compared. Package observe reads the
// fields from a host, package derived compares the settings that Keel derives from the appliance's manifests, and
// package converge corrects drift.
package appliance

import (
	"context"
	"fmt"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// Kind returns the document kind for instance specs. For this kind, keel apply runs only the system phase of keel spec
// apply: it corrects the host, but does not write the first-boot variables.
func Kind() plugin.Kind {
	return plugin.Kind{
		Name:     "Instance",
		Validate: validate,

		BindingFlags: []string{"root", "exec-mode", "confirm-within"},

		Settings: func() any { return &convergeSettings{StabilityWindow: systemd.DefaultWindow} },
		Targets: func(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
			build := func(spec *apispec.Spec) ([]drift.Target, error) {
				return allDiffTargets(env, spec)
			}

			return instanceTargets(env, docs, build), nil
		},
		ApplyTargets: func(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
			build := func(spec *apispec.Spec) (all []drift.Target, err error) {
				planners, err := env.Settings.(*convergeSettings).targets(env, spec, docs[0].Source)
				for _, p := range planners {
					all = append(all, p)
				}

				return all, err
			}

			return instanceTargets(env, docs, build), nil
		},
	}
}

// Schemas returns the schemas of instance specs and manifests.
func Schemas() []plugin.Schema {
	return []plugin.Schema{{
		Kind:    "Instance",
		Aliases: []string{"instances", "spec"},
		Load:    func() (map[string]any, error) { return apispec.Schema(), nil },
	}, {
		Kind:    "Manifest",
		Aliases: []string{"manifests", manifest.Overlay},
		Load:    func() (map[string]any, error) { return manifest.Schema(), nil },
	}}
}

// Commands returns the backend's commands.
func Commands() []plugin.Command {
	commands := []plugin.Command{
		inspectCommand(),
		validateCommand(),
		renderCommand(),
		applyCommand(),
		checkCommand(),
		monitRestartCommand(),
		notifyCommand(),
	}

	return append(commands, manifestCommands()...)
}

// validate checks each document without accessing a host or the secret files, and returns one entry per document, which
// is nil if the document is valid. The error carries exit code 2 for an unreadable document and 3 for an invalid one.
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

// instanceTargets calls build for the first usable instance spec in docs, and returns the result. A
// host can have only one spec, so for every other document it adds a drift.Target that just fails
// with an explanation.
func instanceTargets(env plugin.Env, docs []plugin.Doc, build func(*apispec.Spec) ([]drift.Target, error)) []drift.Target {
	var all []drift.Target
	first := ""
	for _, doc := range docs {
		spec, err := parse(env, doc)
		if err == nil && first != "" {
			err = report.Invalid(fmt.Errorf("only one instance spec is allowed, and %s was already given", first))
		}

		var built []drift.Target
		if err == nil {
			built, err = build(spec)
		}

		if err != nil {
			all = append(all, drift.Refused(doc.Source, err))
			continue
		}

		first = doc.Source
		all = append(all, built...)
	}

	return all
}
