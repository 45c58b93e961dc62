package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// DownSettings say what keel compose down deletes.
type DownSettings struct {
	ProjectSettings
	Volumes       bool   `flag:"volumes" short:"v" usage:"also destroy the volumes of the services, with their data and snapshots"`
	Images        string `flag:"rmi" enum:"all|local" usage:"all also removes the images that no other jail uses; local only those of the services that have build, but no image"`
	HandOver      bool   `flag:"hand-over" usage:"on a node: make the cluster the owner of the services' volumes, so that the cluster can run the application"`
	RemoveOrphans bool   `flag:"remove-orphans" usage:"also delete the services that are no longer in the Compose file"`
}

// Run deletes the services that env.Args names, or the whole application.
func (s *DownSettings) Run(ctx context.Context, env plugin.Env) error {
	find := s.Find
	if s.Volumes || s.HandOver || s.Images == "local" {
		find = s.open // only the file says which volumes are external or mounted by a cluster, and which images are built
	}

	p, err := find(ctx, env, env.Args)
	if err != nil {
		return err
	}

	if err := s.checkHandOver(p); err != nil {
		return err
	}

	unlock, err := p.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	existing, err := p.inventory(ctx)
	if err != nil {
		return err
	}

	members, err := existing.Members(p.Application)
	if err != nil {
		return err
	}

	if err := p.checkDeployed(members, env.Args); err != nil && p.File == nil {
		return err
	}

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

	allDeleted := p.Delete(ctx, leaving)

	if allDeleted && s.Volumes {
		if err := p.deleteVolumes(ctx, leaving); err != nil {
			return err
		}
	}

	if allDeleted && s.HandOver {
		p.handOverVolumes(ctx, leaving)
	}

	switch s.Images {
	case "all":
		p.deleteImages(ctx, p.allImages(leaving))
	case "local":
		p.deleteImages(ctx, compose.OnlyBuiltImages(p.File, env.Args))
	}

	return p.Outcome(ctx)
}

func (s *DownSettings) checkHandOver(p *Project) error {
	switch {
	case !s.HandOver:
		return nil
	case s.Volumes:
		return report.Usage("--volumes would destroy the volumes that --hand-over gives to the cluster: use only one of them")
	default:
		return p.CheckMayHandOver()
	}
}

// checkAnonymousVolumes fails if a service would not find its data after its volumes are handed over from this host to
// a cluster. Call it before deleting anything, so that the application is still running when the user sees the error.
func (p *Project) checkAnonymousVolumes(members application.Objects) error {
	var problems []error

	for _, jail := range members.Jails() {
		if jail.Record.Spec == nil {
			continue
		}

		for _, v := range jail.Record.Spec.Spec.Volumes {
			problems = append(problems, compose.CheckHandOver(p.File, jail.Labels()[apijail.ComponentLabel], v))
		}
	}

	return report.Invalid(errors.Join(problems...))
}

// handOverVolumes makes the cluster the owner of the volumes that the application's deleted workloads had mounted.
func (p *Project) handOverVolumes(ctx context.Context, members application.Objects) {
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

	p.Results.Deleting = false

	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		result := p.SetVolumeOwner(ctx, name, jailapi.ClusterOwner)

		// The host remains the owner of a bind directory that the cluster may not use. The next keel compose up
		// explains how to allow that directory.
		staysWithHost := volumes[name].HostPath != "" && jailapi.ReasonOf(result.Err) == jailapi.Forbidden
		wasNeverCreated := report.CodeOf(result.Err) == report.ExitNotFound

		if !staysWithHost && !wasNeverCreated {
			p.Results.Add(result)
		}
	}
}

// allImages returns the images that the members run, and those that the Compose file names for the selected services.
func (p *Project) allImages(members application.Objects) []string {
	refs := members.Images()
	if p.File != nil {
		refs = append(refs, compose.Images(p.File, p.Env.Args)...)
	}

	return refs
}

func (p *Project) deleteImages(ctx context.Context, refs []string) {
	if p.IsCluster() {
		Warn(p.Env, "--rmi is ignored in a cluster: each node removes its unused images automatically")
		return
	}

	for _, ref := range slices.Compact(slices.Sorted(slices.Values(refs))) {
		switch _, err := p.Call(ctx, jailapi.DeleteImage, ref, nil); report.CodeOf(err) {
		case report.ExitNotFound:
		case report.ExitConflict:
			Warn(p.Env, err.Error())
		default:
			p.Results.Add(drift.Result{Target: "image/" + ref, Changed: err == nil, Err: err})
		}
	}
}

// withoutBackupSecrets filters a list of objects that are about to be deleted. It leaves out every Secret that a
// volume's backups use, so that those backups continue after the services are deleted.
func (p *Project) withoutBackupSecrets(ctx context.Context, leaving application.Objects) (application.Objects, error) {
	isSecret := func(o application.Object) bool { return o.Kind == apijail.SecretKind }
	if !slices.ContainsFunc(leaving, isSecret) {
		return leaving, nil
	}

	volumes, err := client.Fetch[[]jailapi.Volume](ctx, &p.Client, jailapi.GetVolumes, "", nil)

	return leaving.Where(func(o application.Object) bool {
		needsIt := func(v jailapi.Volume) bool { return v.Backup != nil && v.Backup.Secret == o.Name }

		return !isSecret(o) || !slices.ContainsFunc(volumes, needsIt)
	}), err
}

// leaving returns the objects that keel compose down deletes. It warns about each orphan that is kept. An orphan
// belongs to a service that is no longer in the Compose file.
func (s *DownSettings) leaving(p *Project, members application.Objects) application.Objects {
	services := p.Env.Args

	switch {
	case p.File == nil && len(services) == 0:
		return members
	case p.File == nil:
		return members.OfComponents(services...)
	case len(services) == 0:
		services = append(p.File.ServiceNames(), "")
	}

	orphans := members.Where(func(o application.Object) bool {
		_, isDeclared := p.File.AllServices()[o.Component()]

		return !isDeclared && o.Component() != ""
	})

	if s.RemoveOrphans || p.isSet("COMPOSE_REMOVE_ORPHANS") {
		if !s.Volumes {
			for _, warning := range application.AbandonedVolumes(orphans, nil) {
				Warn(p.Env, warning)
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
// project, is kept with a warning. For example, the Compose file of a staging copy may name the production volume.
func (p *Project) deleteVolumes(ctx context.Context, members application.Objects) error {
	volumes, err := client.Fetch[[]jailapi.Volume](ctx, &p.Client, jailapi.GetVolumes, "", nil)
	if err != nil {
		return err
	}

	workloads, err := p.Workloads(ctx)
	if err != nil {
		return err
	}

	// In a cluster, a volume's list of jails may still include jails that were just deleted.
	jails := workloads.Jails()
	isGone := func(name string) bool {
		return !slices.ContainsFunc(jails, func(jail jailapi.JailStatus) bool { return jail.Name == name })
	}

	services := p.Env.Args
	if len(services) == 0 {
		services = p.File.ServiceNames()
	}

	implicit := implicitVolumes(members)
	external := compose.ExternalVolumes(p.File, p.File.ServiceNames())

	for _, volume := range volumes {
		isImplicit := slices.Contains(implicit, volume.Name) && !slices.Contains(external, volume.Name)
		users := slices.DeleteFunc(volume.Jails, isGone)

		switch {
		case !isImplicit && !compose.OwnsVolume(p.File, services, p.IsCluster(), volume.Name):
		case len(users) > 0:
			Warn(p.Env, "volume "+volume.Name+" was not deleted, because it is in use by "+strings.Join(users, ", "))
		case !isImplicit && !p.hasHad(members, volume.Name):
			Warn(p.Env, fmt.Sprintf("volume %s was not deleted, because it may belong to another project: "+
				"to destroy it, run keel volume rm %[1]s --yes", volume.Name))
		default:
			_, err := p.Call(ctx, jailapi.DeleteVolume, volume.Name, nil)
			p.Results.Add(drift.Result{Target: "volume/" + volume.Name, Changed: err == nil, Err: err})
		}
	}

	return nil
}

// hasHad reports whether a volume is named after the project, or was mounted by one of the given workloads.
func (p *Project) hasHad(members application.Objects, volume string) bool {
	isIt := func(v apijail.Volume) bool { return v.Name == volume }
	_, isNamedAfterIt := compose.Rename(volume, p.Application, p.Application)

	return isNamedAfterIt || slices.ContainsFunc(members.Jails(), func(jail jailapi.JailStatus) bool {
		return jail.Record.Spec != nil && slices.ContainsFunc(jail.Record.Spec.Spec.Volumes, isIt)
	})
}
