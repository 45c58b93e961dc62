// Package recovery implements keel compose recover, which brings a Compose application back on a blank host. [Run]
// reads a [bundle.Bundle] from the repository, shows what it asks for, and then writes it.
//
// The command reads the repository itself, because the agent may not be running, or may lack the very settings that are
// in the backup. Every step skips what an earlier run has done, so the command keeps no state.
package recovery

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/deploy"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Settings are the flags of keel compose recover.
type Settings struct {
	client.Client
	TakeOver     bool `flag:"take-over" usage:"declare that the original is gone for good, so that the application goes online here and continues its backups"`
	LatestImages bool `flag:"latest-images" usage:"if a registry no longer has an image, use the one that its tag now names"`
	Yes          bool `flag:"yes" usage:"confirm the loss of data; the application does not contain what was written after the backups"`
	WaitTimeout  int  `flag:"wait-timeout" usage:"seconds to wait for the services; 0 means no limit"`
}

// DefaultSettings returns the settings of a command without flags. The services get an hour, because their dumps are
// loaded meanwhile.
func DefaultSettings() Settings { return Settings{Client: client.Default(), WaitTimeout: 3600} }

// A recovery is one run of the command.
type recovery struct {
	Settings

	env     plugin.Env
	source  *source
	bundle  *bundle.Bundle
	volumes []volume
	machine machine

	existing application.Objects // those of the application that the host already has
}

// Run recovers the application that the arguments name, from the repository that the environment names.
func Run(ctx context.Context, env plugin.Env, s Settings) error {
	if s.Context != "" {
		return report.Usage("only a single host recovers a project: in a cluster, run keel compose up, " +
			"and then keel volume restore --application")
	}

	values, err := restic.FromEnvironment(os.Getenv)
	if err != nil {
		return report.Usage("the environment " + err.Error())
	}

	s.Timeout = time.Duration(s.WaitTimeout) * time.Second
	r := &recovery{Settings: s, env: env}

	if err := r.plan(ctx, values); err != nil {
		return err
	}

	r.preview()

	if err := checkFiles(r.bundle); err != nil {
		return err
	}

	// An agent that is not running yet is asked later.
	if err := r.checkHost(ctx); err != nil && (!client.IsUnreachable(err) || !r.machine.isManaged) {
		return err
	}

	if !s.Yes {
		return report.Usage("nothing was changed: confirm with --yes")
	}

	return r.perform(ctx)
}

func (r *recovery) perform(ctx context.Context) error {
	steps := []func(context.Context) error{
		r.machine.prepareAgent,
		r.checkHost,
		r.obtainImages,
		func(ctx context.Context) error { return writeFiles(ctx, r.bundle) },
		r.restoreVolumes,

		// The first backup of this host would otherwise say that there is no timer.
		func(ctx context.Context) error { return r.machine.setTimer(ctx, "enable") },
		func(ctx context.Context) error { return r.application().Deploy(ctx, r.Client, r.env) },
		func(ctx context.Context) error { return r.machine.setTimer(ctx, "start") },
	}

	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}

	if r.TakeOver {
		r.printf("application %s is recovered in %s", r.bundle.Application, r.bundle.Directory)
	} else {
		r.printf("the drill of application %s has succeeded; %s", r.bundle.Application, r.howToEndDrill())
	}

	if r.machine.lacksAlerts {
		deploy.Warn(r.env, "the original host sent alerts, and this one does not: add the section alert to "+configFile+
			", and run keel alert --test and systemctl enable --now "+bundle.AlertTimer)
	}

	return nil
}

func (r *recovery) howToEndDrill() string {
	return fmt.Sprintf("to end it, run keel compose -p %s down --volumes in %.200q, and remove what it has restored there",
		r.bundle.Application, r.bundle.Directory)
}

// printf prints one line, which may contain text from the backup.
func (r *recovery) printf(format string, args ...any) {
	_, _ = fmt.Fprintln(r.env.Out, document.Printable(fmt.Sprintf(format, args...)))
}

func (r *recovery) application() deploy.Recovered {
	recovered := deploy.Recovered{Application: r.bundle.Application, Directory: r.bundle.Directory}

	for _, secret := range r.bundle.Secrets {
		recovered.Objects = append(recovered.Objects, application.Of(secret))
	}

	for _, jail := range r.bundle.Jails {
		recovered.Objects = append(recovered.Objects, application.Of(jail))
	}

	for _, ingress := range r.bundle.Ingresses {
		recovered.Objects = append(recovered.Objects, application.Of(ingress))
	}

	return recovered
}
