package appliance

import (
	"context"
	"fmt"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

type validateSettings struct {
	specSettings
	NoSecretFiles bool `flag:"no-secret-files" usage:"skip the checks of secret files"`
}

// validateCommand returns the keel spec validate command.
func validateCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec validate",
		Summary: "validate an instance spec and its secret files",
		Long: `Validate an instance spec and the secret files that it references.

Secret files must exist, and must be readable only by root or the current user.
If the spec does not exist, Keel says so on standard error, and the exit code
is 0.`,
		Example: `  # Validate the file instance.yaml on a machine that lacks its secret files
  keel spec validate --spec instance.yaml --no-secret-files`,
		Settings: func() any { return &validateSettings{specSettings: defaultSpecSettings()} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			s := settings.(*validateSettings)
			return s.withSpec(ctx, env, !s.NoSecretFiles, func(spec *apispec.Spec, _ *host.View) error {
				h := observe.NewInspector(env)
				h.Spec = spec
				if _, err := selectOverlays(h); err != nil {
					return inFile(s.Spec, err)
				}

				checked := "checked"
				if s.NoSecretFiles {
					checked = "not checked"
				}

				_, err := fmt.Fprintf(env.Out, "%s: ok (secret files %s)\n", document.Printable(s.Spec), checked)
				return err
			})
		},
	}
}
