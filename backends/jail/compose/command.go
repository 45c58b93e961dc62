package compose

import (
	"context"
	"fmt"
	"os"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type settings struct {
	Services bool     `flag:"services" usage:"print Services for a jail cluster, instead of Jails for one host"`
	Name     string   `flag:"project-name" short:"p" usage:"name of the application; default: that in the file, or of its directory"`
	EnvFiles []string `flag:"env-file" usage:"file with variables; default: .env beside the Compose file"`
	Profiles []string `flag:"profile" usage:"also convert the services with this profile"`
	Secrets  string   `flag:"secrets" enum:"include|omit|only" usage:"whether to print the Secrets"`
}

// Command returns keel convert.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "convert",
		Args:    "[FILE...]",
		Summary: "print the Keel documents for a Compose file",
		Long: `Print the Keel documents for a Compose file. Later files override earlier ones.
Variables come from the environment and from .env, as for docker compose.

The output includes the application's passwords, as Secrets. To keep them out
of Git, convert once with --secrets omit, and once with --secrets only.

A key that Keel cannot honour is an error, and nothing is printed. If leaving
it out is harmless, it is a warning on standard error.`,
		Example: "  keel convert compose.yaml | keel apply -f - --wait\n" +
			"  keel convert --services --secrets omit compose.yaml",
		Settings: func() any { return &settings{Secrets: "include"} },
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			return s.(*settings).run(ctx, env)
		},
	}
}

func (s *settings) run(ctx context.Context, env plugin.Env) error {
	warn := func(warnings []Finding) {
		for _, warning := range warnings {
			_, _ = fmt.Fprintf(env.Err, "Warning: %s\n", document.Printable(warning.Error()))
		}
	}

	project, warnings, err := Load(ctx, Source{
		Files:    env.Args,
		Name:     s.Name,
		EnvFiles: s.EnvFiles,
		Profiles: s.Profiles,
		Environ:  os.Environ(),
	})

	warn(warnings)

	if err != nil {
		return report.Invalid(err)
	}

	result, err := Convert(project, s.Services)
	warn(result.Warnings)

	if err != nil {
		return report.Invalid(err)
	}

	text, err := Marshal(s.selectFrom(result))
	if err != nil {
		return err
	}

	_, _ = env.Out.Write(text) // the program reports a failure

	return nil
}

func (s *settings) selectFrom(result Result) (documents []any) {
	if s.Secrets != "omit" {
		for _, secret := range result.Secrets {
			documents = append(documents, secret)
		}
	}

	if s.Secrets != "only" {
		documents = append(documents, result.Workloads...)
	}

	return documents
}
