package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func composeLifecycleCommands() []plugin.Command {
	control := func(verb, summary string, change func(*project, context.Context, application.Objects) error) plugin.Command {
		return composeCommand(plugin.Command{
			Name:    verb,
			Args:    "[SERVICE...]",
			Summary: summary,
			Example: fmt.Sprintf(`  # In a directory with a compose.yaml, %[1]s the deployed service web
  keel compose %[1]s web`, verb),
		}, controlSettings{ProjectSettings: projectSettings(), change: change}, (*controlSettings).run)
	}

	return []plugin.Command{
		composeCommand(plugin.Command{
			Name:    "down",
			Args:    "[SERVICE...]",
			Summary: "delete the services, dependants first",
			Long: `Delete the services, with their Secrets and Ingresses. Each service is deleted
before the services that it depends on.

Volumes are kept, and so are the Secrets that their backups need, unless you
pass --volumes. External volumes, bind-mounted directories and backup
repositories are never deleted.`,
			Example: `  # In a directory with a compose.yaml, delete the deployed services
  keel compose down

  # From any directory, delete the services of the application named shop
  keel compose -p shop down`,
		}, downSettings{ProjectSettings: projectSettings()}, (*downSettings).run),

		control("stop", "stop the services, dependants first", (*project).stopServices),
		control("start", "start the deployed services and their dependencies, without updating them",
			(*project).startServices),
		control("restart", "restart the deployed services, without updating them", (*project).restartServices),
	}
}

type downSettings struct {
	ProjectSettings
	Volumes       bool   `flag:"volumes" short:"v" usage:"also destroy the volumes of the services, with their data and snapshots"`
	Images        string `flag:"rmi" enum:"all|local" usage:"all also removes the images that no other jail uses; local removes nothing, because Keel builds no images"`
	HandOver      bool   `flag:"hand-over" usage:"on a node: make the cluster the owner of the services' volumes, so that the cluster can run the application"`
	RemoveOrphans bool   `flag:"remove-orphans" usage:"also delete the services that are no longer in the Compose file"`
}

func (s *downSettings) run(ctx context.Context, env plugin.Env) error {
	find := s.find
	if s.Volumes || s.HandOver {
		find = s.open // only the file says which volumes are external, and which volumes a cluster would mount
	}

	p, err := find(ctx, env, env.Args)
	if err != nil {
		return err
	}

	if err := s.checkHandOver(p); err != nil {
		return err
	}

	unlock, err := p.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	existing, err := p.inventory(ctx)
	if err != nil {
		return err
	}

	members, err := existing.Members(p.name)
	if err != nil {
		return err
	}

	if err := p.checkDeployed(members, env.Args); err != nil && p.file == nil {
		return err
	}

	p.results.Deleting = true

	leaving := s.leaving(p, members)

	if s.HandOver {
		if err := p.checkAnonymousVolumes(leaving); err != nil {
			return err
		}
	}

	if !s.Volumes {
		leaving, err = p.withoutBackupSecrets(ctx, leaving)
		if err != nil {
			return err
		}
	}

	allDeleted := inStopOrder(ctx, p.env, leaving, p.results, deleteObject)

	if allDeleted && s.Volumes {
		if err := p.deleteVolumes(ctx, leaving); err != nil {
			return err
		}
	}

	if allDeleted && s.HandOver {
		p.handOverVolumes(ctx, leaving)
	}

	if s.Images == "all" {
		p.deleteImages(ctx, leaving)
	}

	return p.outcome(ctx)
}

func (s *downSettings) checkHandOver(p *project) error {
	switch {
	case !s.HandOver:
		return nil
	case s.Volumes:
		return usage("--volumes would destroy the volumes that --hand-over gives to the cluster: use only one of them")
	default:
		return p.checkMayHandOver()
	}
}

// checkAnonymousVolumes fails if a service would not find its data after its volumes are handed over from this host to
// a cluster. Call it before deleting anything, so that the application is still running when the user sees the error.
func (p *project) checkAnonymousVolumes(members application.Objects) error {
	var problems []error

	for _, jail := range members.Jails() {
		if jail.Record.Spec == nil {
			continue
		}

		for _, v := range jail.Record.Spec.Spec.Volumes {
			problems = append(problems, compose.CheckHandOver(p.file, jail.Labels()[apijail.ComponentLabel], v))
		}
	}

	return report.Invalid(errors.Join(problems...))
}

// handOverVolumes makes the cluster the owner of the volumes that the application's deleted workloads had mounted.
func (p *project) handOverVolumes(ctx context.Context, members application.Objects) {
	volumes := map[string]apijail.Volume{}

	for _, jail := range members.Jails() {
		if jail.Record.Spec == nil {
			continue
		}

		for _, v := range jail.Record.Spec.Spec.Volumes {
			if v.IsManaged() {
				volumes[v.Name] = v
			}
		}
	}

	p.results.Deleting = false

	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		result := p.setVolumeOwner(ctx, name, jailapi.ClusterOwner)

		// The host remains the owner of a bind directory that the cluster may not use. The next keel compose up
		// explains how to allow that directory.
		staysWithHost := volumes[name].HostPath != "" && jailapi.ReasonOf(result.Err) == jailapi.Forbidden
		wasNeverCreated := exitCode(result.Err) == report.ExitNotFound

		if !staysWithHost && !wasNeverCreated {
			p.results.Add(result)
		}
	}
}

func (p *project) deleteImages(ctx context.Context, members application.Objects) {
	if p.isCluster() {
		warn(p.env, "--rmi is ignored in a cluster: each node removes its unused images automatically")
		return
	}

	refs := members.Images()
	if p.file != nil {
		refs = append(refs, compose.Images(p.file, p.env.Args)...)
	}

	for _, ref := range slices.Compact(slices.Sorted(slices.Values(refs))) {
		switch _, err := p.call(ctx, jailapi.DeleteImage, ref, nil); exitCode(err) {
		case report.ExitNotFound:
		case report.ExitConflict:
			warn(p.env, err.Error())
		default:
			p.results.Add(drift.Result{Target: "image/" + ref, Changed: err == nil, Err: err})
		}
	}
}

// withoutBackupSecrets filters a list of objects that are about to be deleted. It leaves out every Secret that a
// volume's backups use, so that those backups continue after the services are deleted.
func (p *project) withoutBackupSecrets(ctx context.Context, leaving application.Objects) (application.Objects, error) {
	isSecret := func(o application.Object) bool { return o.Kind == apijail.SecretKind }
	if !slices.ContainsFunc(leaving, isSecret) {
		return leaving, nil
	}

	volumes, err := fetch[[]jailapi.Volume](ctx, &p.Client, jailapi.GetVolumes, "", nil)

	return leaving.Where(func(o application.Object) bool {
		needsIt := func(v jailapi.Volume) bool { return v.Backup != nil && v.Backup.Secret == o.Name }

		return !isSecret(o) || !slices.ContainsFunc(volumes, needsIt)
	}), err
}

// leaving returns the objects that keel compose down deletes. It warns about each orphan that is kept. An orphan
// belongs to a service that is no longer in the Compose file.
func (s *downSettings) leaving(p *project, members application.Objects) application.Objects {
	services := p.env.Args

	switch {
	case p.file == nil && len(services) == 0:
		return members
	case p.file == nil:
		return members.OfComponents(services...)
	case len(services) == 0:
		services = append(p.file.ServiceNames(), "")
	}

	orphans := members.Where(func(o application.Object) bool {
		_, isDeclared := p.file.AllServices()[o.Component()]

		return !isDeclared && o.Component() != ""
	})

	if s.RemoveOrphans || p.isSet("COMPOSE_REMOVE_ORPHANS") {
		if !s.Volumes {
			for _, warning := range application.AbandonedVolumes(orphans, nil) {
				warn(p.env, warning)
			}
		}

		return append(orphans, members.OfComponents(services...)...)
	}

	p.warnOfOrphans(orphans.Where(application.Object.IsWorkload))

	return members.OfComponents(services...)
}

// implicitVolumes returns the names of the volumes that Keel has created for the workloads on its
// own: those for the VOLUME paths of their images, and those that hold the snapshots of
// bind-mounted directories.
func implicitVolumes(workloads application.Objects) (names []string) {
	for _, jail := range workloads.Jails() {
		if jail.Record.Spec == nil {
			continue
		}

		for _, v := range jail.Record.Spec.Spec.Volumes {
			if v.Managed || application.IsImageVolume(jail.Name, v.Name) {
				names = append(names, v.Name)
			}
		}
	}

	return names
}

// deleteVolumes destroys the volumes of the deleted services, for keel compose down --volumes. The members argument
// describes those services as they were before the deletion. A volume that is still in use, or may belong to another
// project, is kept with a warning.
func (p *project) deleteVolumes(ctx context.Context, members application.Objects) error {
	volumes, err := fetch[[]jailapi.Volume](ctx, &p.Client, jailapi.GetVolumes, "", nil)
	if err != nil {
		return err
	}

	workloads, err := p.workloads(ctx)
	if err != nil {
		return err
	}

	// In a cluster, a volume's list of jails may still include jails that were just deleted.
	jails := workloads.Jails()
	isGone := func(name string) bool {
		return !slices.ContainsFunc(jails, func(jail jailapi.JailStatus) bool { return jail.Name == name })
	}

	services := p.env.Args
	if len(services) == 0 {
		services = p.file.ServiceNames()
	}

	implicit := implicitVolumes(members)
	external := compose.ExternalVolumes(p.file, p.file.ServiceNames())

	for _, volume := range volumes {
		isImplicit := slices.Contains(implicit, volume.Name) && !slices.Contains(external, volume.Name)
		users := slices.DeleteFunc(volume.Jails, isGone)

		switch {
		case !isImplicit && !compose.OwnsVolume(p.file, services, p.isCluster(), volume.Name):
		case len(users) > 0:
			warn(p.env, "volume "+volume.Name+" was not deleted, because it is in use by "+strings.Join(users, ", "))
		case !isImplicit && !p.hasHad(members, volume.Name):
			warn(p.env, fmt.Sprintf("volume %s was not deleted, because it may belong to another project: "+
				"to destroy it, run keel volume rm %[1]s --yes", volume.Name))
		default:
			_, err := p.call(ctx, jailapi.DeleteVolume, volume.Name, nil)
			p.results.Add(drift.Result{Target: "volume/" + volume.Name, Changed: err == nil, Err: err})
		}
	}

	return nil
}

// hasHad reports whether a volume is named after the project, or was mounted by one of the given workloads.
func (p *project) hasHad(members application.Objects, volume string) bool {
	isIt := func(v apijail.Volume) bool { return v.Name == volume }
	_, isNamedAfterIt := compose.Rename(volume, p.name, p.name)

	return isNamedAfterIt || slices.ContainsFunc(members.Jails(), func(jail jailapi.JailStatus) bool {
		return jail.Record.Spec != nil && slices.ContainsFunc(jail.Record.Spec.Spec.Volumes, isIt)
	})
}

type controlSettings struct {
	ProjectSettings
	Healthy bool `flag:"wait" for:"compose-start|compose-restart" usage:"return once the services are ready"`

	change func(p *project, ctx context.Context, members application.Objects) error
}

func (s *controlSettings) run(ctx context.Context, env plugin.Env) error {
	s.Wait = s.Healthy

	p, err := s.find(ctx, env, env.Args)
	if err != nil {
		return err
	}

	unlock, err := p.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	members, err := p.deployed(ctx, env.Args)
	if err != nil {
		return err
	}

	if err := s.change(p, ctx, members); err != nil {
		return err
	}

	return p.outcome(ctx)
}

func (p *project) stopServices(ctx context.Context, members application.Objects) error {
	inStopOrder(ctx, p.env, p.selected(members, p.env.Args), p.results, stopWorkload)

	return nil
}

// startable returns the deployed objects of the services that the command line names, or of all active services if it
// names none. It fails if there are none, or if a named service is not deployed.
func (p *project) startable(members application.Objects) (application.Objects, error) {
	selected := p.selected(members, p.env.Args)
	if len(selected) == 0 {
		return nil, exitErrorOf(jailapi.NotFound, "there is no jail to start: run keel compose up")
	}

	return selected, p.checkDeployed(selected, p.env.Args)
}

func (p *project) startServices(ctx context.Context, members application.Objects) error {
	selected, err := p.startable(members)
	if err != nil {
		return err
	}

	p.inStartOrder(ctx, members.WithDependencies(selected), func(s *Client, o application.Object) drift.Result {
		if err := p.checkDependencies(members, o.Component()); err != nil {
			return drift.Result{Target: o.ID(), Err: err}
		}

		return p.startWorkload(ctx, s, o)
	})

	if p.file == nil || len(p.env.Args) > 0 {
		return nil
	}

	// As in Docker Compose, also check the dependencies of services that are not deployed themselves.
	return p.checkDependencies(members, p.file.ServiceNames()...)
}

// checkDependencies fails if, according to the Compose file, one of the services requires a service that is not
// deployed.
func (p *project) checkDependencies(members application.Objects, services ...string) error {
	if p.file == nil {
		return nil
	}

	for _, name := range services {
		dependencies := p.file.Services[name].DependsOn

		for _, other := range slices.Sorted(maps.Keys(dependencies)) {
			service, isActive := p.file.Services[other]

			isNeeded := dependencies[other].Required && isActive && service.GetScale() > 0
			if isNeeded && len(p.selected(members, []string{other})) == 0 {
				return fmt.Errorf("services.%s.depends_on: %w", name, p.notDeployed(other))
			}
		}
	}

	return nil
}

// startWorkload starts a deployed workload without changing its spec. A Service without replicas is scaled to the
// number in the Compose file.
func (p *project) startWorkload(ctx context.Context, s *Client, o application.Object) drift.Result {
	switch {
	case o.Kind == apijail.Kind:
		return s.control(ctx, p.env, jailapi.StartJail, o.Name)
	case len(o.Jails) > 0:
		return drift.Result{Target: o.ID()}
	case p.file == nil:
		return drift.Result{Target: o.ID(), Err: errors.New("cannot start the service without the Compose file, " +
			"which sets the number of replicas: name the file with -f")}
	default:
		service := p.file.Services[o.Component()]

		return s.scale(ctx, p.env, o.Name, service.GetScale())
	}
}

func (p *project) restartServices(ctx context.Context, members application.Objects) error {
	selected, err := p.startable(members)
	if err != nil {
		return err
	}

	p.inStartOrder(ctx, selected, func(s *Client, o application.Object) drift.Result {
		return s.restartOneByOne(ctx, p.env, o)
	})

	return nil
}

// inStartOrder calls the change function for each workload once the workload's dependencies have met their conditions.
// With --wait, it waits for readiness only after all workloads have been changed, because a service may need another
// service without declaring that dependency.
func (p *project) inStartOrder(
	ctx context.Context, all application.Objects, change func(*Client, application.Object) drift.Result,
) {
	var failed application.Objects

	for _, o := range all.InStartOrder() {
		if slices.ContainsFunc(failed, o.DependsOn) {
			p.results.NotStarted(o.ID())
			failed = append(failed, o)

			continue
		}

		s := p.Client
		s.Wait = false
		s.goal = goal{condition: all.Needs(o), mayCrash: true}

		result := change(&s, o)
		p.results.Add(result)

		if result.Err != nil {
			failed = append(failed, o)
		}
	}

	if !p.Wait || len(failed) > 0 {
		return
	}

	for _, jail := range all.OfKind(apijail.Kind).Jails() {
		if err := p.awaitReady(ctx, jail); err != nil {
			p.results.Revoke(id(jail.Name), err)
		}
	}
}

func (p *project) awaitReady(ctx context.Context, jail jailapi.JailStatus) error {
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()

	s := p.Client
	s.Node = jail.Node
	s.pollNode = true
	s.goal.mayCrash = true

	return s.follow(ctx, p.env, jailapi.StartJail, nil, &jail, true)
}

// restartOneByOne restarts the jails of a workload one after another, each on its current node. Unlike a rollout, this
// does not resolve the image's tag again.
func (c Client) restartOneByOne(ctx context.Context, env plugin.Env, o application.Object) drift.Result {
	result := drift.Result{Target: o.ID()}
	c.Wait = c.Wait || o.Kind == apijail.ServiceKind

	if len(o.Jails) == 0 {
		result.Err = conflict("the service has no replica to restart: run keel compose start")
	}

	for _, jail := range o.Jails {
		result.Changed = true

		result.Err = c.control(ctx, env, jailapi.RestartJail, jail.Name).Err
		if result.Err != nil {
			break
		}
	}

	return result
}
