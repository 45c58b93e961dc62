package cli

import (
	"context"
	"fmt"
	"os"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tlspu/keel/backends/jail/cli/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func composeUpdateCommand() plugin.Command {
	return composeCommand(plugin.Command{
		Name:    "update",
		Summary: "pull the images, and release them if they have changed",
		Long: `Pull the images of an application that is running, and release them if they or
the Compose file have changed. This command is meant for a timer, such as
keel-update@.timer, and only works on a single host.

The update begins with a snapshot of all volumes of the application. If a new
version fails, the release is rolled back, and that version is not tried again.
keel status then shows the command that restores the snapshot.

A service with x-keel.autoUpdate: false stays as it is.`,
		Example: `  # In a directory with a compose.yaml that is deployed, update the services
  keel compose update

  # As root, with keel-update@.timer installed, regularly update the application
  # in /srv/shop
  systemctl enable --now keel-update@srv-shop.timer`,
	}, updateSettings{ProjectSettings: projectSettings()}, (*updateSettings).run)
}

type updateSettings struct {
	ProjectSettings
}

func (s *updateSettings) run(ctx context.Context, env plugin.Env) error {
	switch {
	case len(env.Args) > 0:
		return usage("an application is updated as a whole: name no service, and exclude one with x-keel.autoUpdate: false")
	case s.Context != "":
		return usage("only a single host has unattended updates: in a cluster, run keel compose up --wait --pull always")
	}

	up := upSettings{ProjectSettings: s.ProjectSettings, Pull: "policy", QuietPull: true, unattended: true}
	up.Wait = true

	p, request, err := up.read(ctx, env, nil)
	if err != nil {
		return err
	}

	request.Keep = compose.ExcludedFromUpdates(p.file)

	// An excluded service is not stored, so its policy has no effect.
	for name, service := range p.file.Services {
		if service.PullPolicy != types.PullPolicyNever {
			service.PullPolicy = types.PullPolicyAlways
			p.file.Services[name] = service
		}
	}

	if _, err := up.deploy(ctx, p, request); err != nil {
		return err
	}

	return p.outcome(ctx)
}

// checkUnattended returns an error if an automatic update of the application would be unsafe. For example, it refuses
// an update that would start a stopped jail, or that would not be rolled back after a failure.
func (p *project) checkUnattended(ctx context.Context, request application.Request) error {
	members, err := p.deployed(ctx, nil)
	if err != nil {
		return err
	}

	jails := p.selected(members, nil).Jails()
	if len(jails) == 0 {
		return conflict("application %s is not deployed: run keel compose up first", p.name)
	}

	for _, jail := range jails {
		if jail.Record.Stopped {
			return conflict("jail %s was stopped, and an update would start it: run keel compose start first", jail.Name)
		}
	}

	rollsBack := false

	for _, o := range request.Objects.Where(application.Object.IsWorkload) {
		rollsBack = rollsBack || o.Spec.Update.RollsBack() || o.Spec.UpdateTrial != nil

		for _, volume := range o.Spec.Volumes {
			if info, err := os.Stat(volume.HostPath); err == nil && info.IsDir() && !volume.ReadOnly && !volume.Managed {
				return report.Invalid(fmt.Errorf("services.%s: the snapshot before an update would lack %s: "+
					"name that directory in x-keel.binds, or mount it with :ro", o.Component(), volume.HostPath))
			}
		}
	}

	if !rollsBack {
		return report.Invalid(fmt.Errorf("application %s would not be rolled back after a failed update: "+
			"give a service deploy.update_config.failure_action: rollback, or x-keel.updateTrial", p.name))
	}

	return nil
}
