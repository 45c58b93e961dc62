package application

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// A Request is a set of documents to deploy.
type Request struct {
	Objects Objects

	// Application is the name of the application to deploy. It is empty if the documents need not belong to one
	// application. In that case nothing is removed, and the following fields are ignored.
	Application string
	// Declared names all services of the Compose file, including the services of inactive profiles.
	Declared []string
	// Active holds the documents of all services in the active profiles, whether or not they are selected.
	Active Objects
	// Selected names the services for which Objects holds all documents.
	Selected      []string
	RemoveOrphans bool
	// NoRecreate leaves the existing objects of services that are already deployed unchanged.
	NoRecreate bool
	// Keep is like NoRecreate, for only the named services.
	Keep []string
	// Remount allows a service to lose sight of its data, because a volume gets another mount path, or another volume
	// takes its place.
	Remount bool
	// ComposeFiles is the value that [apijail.ComposeFilesLabel] has in this deployment. DropBackups allows backups to
	// end although they were declared by another set of files.
	ComposeFiles string
	DropBackups  bool
}

// A Plan lists the objects that a deployment removes, stops, stores and prunes, in that order.
type Plan struct {
	// Orphans are the objects of services that are no longer in the Compose file. The deployment does not remove them.
	Orphans  Objects
	Warnings []string

	// Remove holds the objects to delete, which is done dependants first.
	Remove Objects
	// Stop holds the workloads that hand their data or a port over to another workload, and must not run at the same
	// time as that workload.
	Stop Objects
	// Store holds the documents to store, in start order. An object that NoRecreate keeps is listed as the server
	// reported it, without a Document.
	Store Objects
	// Prune holds the Secrets to delete once nothing uses them.
	Prune Objects

	// IsUp is true if a service of the application is ready before the deployment.
	IsUp bool

	existing Objects
}

// NewPlan returns the plan for deploying a request. The caller must pass all existing objects of the host or cluster.
// If the deployment is refused, the error has the reason Conflict.
func NewPlan(request Request, existing Objects) (*Plan, error) {
	p := &Plan{Store: request.Objects.InStartOrder(), existing: existing}

	if request.Application != "" {
		members, err := existing.Members(request.Application)
		if err != nil {
			return nil, jailapi.Conflict.Errorf("%w", err)
		}

		if request.NoRecreate {
			p.keepDeployed(members)
		} else if len(request.Keep) > 0 {
			p.keepDeployed(members.OfComponents(request.Keep...))
		}

		p.IsUp = slices.ContainsFunc(members.Jails(), func(jail jailapi.JailStatus) bool { return jail.Ready })

		p.placeUndeclared(request, members)

		p.Stop = members.Where(func(o Object) bool {
			return !p.Remove.Has(o) && (p.passesDataOn(o) || p.passesPortOn(o))
		})

		if err := errors.Join(p.checkOwners(), p.checkOrphans(), p.checkChangedKinds(), p.checkBystanders(request.Active)); err != nil {
			return nil, jailapi.Conflict.Errorf("%w", err)
		}

		remounts := slices.Concat(p.replacedVolumes(), p.movedVolumes())
		if len(remounts) > 0 && !request.Remount {
			return nil, jailapi.Conflict.Errorf("%s; a database would start empty, so correct the volumes, "+
				"or confirm the change with keel compose up --remount", strings.Join(remounts, "; "))
		}

		p.Warnings = append(p.Warnings, remounts...)
	}

	if err := p.checkDroppedBackups(request); err != nil {
		return nil, err
	}

	return p, nil
}

// Keep leaves the deployed objects of a workload's service as they are, like Request.Keep, in a plan that exists.
func (p *Plan) Keep(workload Object) {
	isOfService := func(o Object) bool {
		return o.Application() == workload.Application() && o.Component() == workload.Component()
	}

	p.keepDeployed(p.existing.Where(isOfService))
	p.Prune = p.Prune.Where(func(o Object) bool { return !isOfService(o) })
}

func (p *Plan) keepDeployed(members Objects) {
	services := members.Where(func(o Object) bool { return o.IsWorkload() && !o.IsOneOff() })

	for i, o := range p.Store {
		old, exists := members.OfComponents(o.Component()).Find(o)
		if exists && len(services.OfComponents(o.Component())) > 0 {
			p.Store[i] = old
		}
	}

	p.Store = p.Store.InStartOrder()
}

// passesPortOn reports whether the deployment takes a host port from the existing Service old, and
// gives it to another workload. Such a Service is stopped first, because the two updates could
// otherwise wait for each other. For ports of plain jails, see [Plan.PortHolders].
func (p *Plan) passesPortOn(old Object) bool {
	next, _ := p.Store.Find(old)
	if !next.IsDeclared() || old.Kind != apijail.ServiceKind {
		return false
	}

	return slices.ContainsFunc(publishedPorts(old), func(port apijail.Port) bool {
		needsIt := func(o Object) bool { return o.IsWorkload() && slices.ContainsFunc(o.Spec.Ports, port.Conflicts) }

		return !needsIt(next) && slices.ContainsFunc(p.Store, needsIt)
	})
}

// publishedPorts returns the host ports of a deployed workload. For a Service, only its replicas report them.
func publishedPorts(deployed Object) []apijail.Port {
	if deployed.Kind == apijail.ServiceKind && len(deployed.Jails) > 0 {
		return deployed.Jails[0].Record.Spec.Spec.Ports
	}

	return deployed.Spec.Ports
}

// placeUndeclared decides what happens to the parts of a deployed application (members) for which
// the new deployment has no document. Secrets are added to p.Prune, and the leftovers of a
// redeployed Compose service to p.Remove. The parts of a service that is no longer in the Compose
// file are added to p.Orphans, or to p.Remove with request.RemoveOrphans.
func (p *Plan) placeUndeclared(request Request, members Objects) {
	for _, o := range members {
		isOrphan := o.Component() != "" && !slices.Contains(request.Declared, o.Component())
		isObsolete := slices.Contains(request.Selected, o.Component()) && !o.IsOneOff()
		isFinishedRun := o.IsOneOff() && !o.MayRun()

		if isOrphan {
			p.Warnings = append(p.Warnings, AbandonedVolumes(Objects{o}, p.Store)...)
		}

		switch {
		case p.Store.Has(o):
		case o.Kind == apijail.SecretKind:
			p.Prune = append(p.Prune, o)
		case isObsolete, request.RemoveOrphans && (isOrphan || isFinishedRun):
			p.Remove = append(p.Remove, o)
		case isOrphan:
			p.Orphans = append(p.Orphans, o)
		}
	}
}

// checkOwners refuses to replace an existing object that has the same name, but belongs to another application or
// another service.
func (p *Plan) checkOwners() (err error) {
	for _, o := range p.Store {
		old, exists := p.existing.Find(o)

		switch {
		case !exists:
		case old.Application() != o.Application():
			err = errors.Join(err, fmt.Errorf("%s exists, and does not belong to application %s: "+
				"delete it, or choose another --project-name", o.ID(), o.Application()))
		case o.IsWorkload() && old.Component() != o.Component():
			err = errors.Join(err, fmt.Errorf("services.%s: %s belongs to the service %s: delete it, or rename one of the two services",
				o.Component(), o.ID(), old.Component()))
		}
	}

	return err
}

// checkOrphans refuses a workload that would write the same data as an orphan, which is a workload whose service has
// left the Compose file. That happens when a service is renamed, for example. This also applies to a stopped orphan,
// because the orphan can be started again.
func (p *Plan) checkOrphans() (err error) {
	for _, o := range p.Store {
		for _, volume := range p.newlyWritten(o) {
			for _, orphan := range p.Orphans.Where(func(other Object) bool { return writes(other, volume) }) {
				err = errors.Join(err, fmt.Errorf("services.%s.volumes: the orphan %s writes %s too: remove the "+
					"orphan with --remove-orphans, which keeps the data; "+
					"a copy that runs beside it needs data of its own", o.Component(), orphan.ID(), describe(volume)))
			}
		}
	}

	return err
}

// checkChangedKinds returns an error if the deployment would turn a Service into a Jail, and so
// leave behind the data in one of its automatically created volumes (Dockerfile VOLUME). A small
// edit of a Compose file can cause that, such as removing the last port of a service that has no
// restart policy.
func (p *Plan) checkChangedKinds() (err error) {
	for _, old := range p.Remove.OfKind(apijail.ServiceKind) {
		successors := p.Store.OfComponents(old.Component()).OfKind(apijail.Kind)

		for _, v := range volumesOf(old) {
			isInherited := slices.ContainsFunc(successors, func(o Object) bool { return writes(o, v) })

			if len(successors) > 0 && IsImageVolume(old.Name+"-0", v.Name) && !isInherited {
				err = errors.Join(err, fmt.Errorf("services.%s: the service would become a Jail, without its data in %s: "+
					"set restart: always, or mount a volume with name: %s there", old.Component(), v.MountPath, v.Name))
			}
		}
	}

	return err
}

// checkBystanders guards against two workloads accidentally writing to the same volume. It compares
// each workload that is being deployed with the existing workloads that the deployment does not
// touch. A newly shared volume causes an error or a warning, unless the Compose file declares both
// workloads as writers.
func (p *Plan) checkBystanders(active Objects) (err error) {
	handled := slices.Concat(p.Store.Where(Object.IsDeclared), p.Remove, p.Orphans)
	bystanders := p.existing.Where(func(o Object) bool { return !handled.Has(o) && !o.IsOneOff() })

	for _, o := range p.Store {
		for _, volume := range p.newlyWritten(o) {
			isWriter := func(other Object) bool { return writes(other, volume) }

			for _, other := range bystanders.Where(isWriter) {
				isDeclared := slices.ContainsFunc(active.OfComponents(other.Component()), isWriter)
				if !isDeclared || other.Application() != o.Application() {
					err = errors.Join(err, p.checkSecondWriter(o, other, volume))
				}
			}
		}
	}

	return err
}

// checkSecondWriter decides whether a new workload may write to the same volume as an existing workload. It returns an
// error if the existing workload may be running, and either belongs to the same application or looks like the same
// service under an earlier application name. Otherwise it only adds a warning, because applications also share data on
// purpose.
func (p *Plan) checkSecondWriter(o, other Object, volume apijail.Volume) error {
	problem := fmt.Sprintf("services.%s.volumes: %s writes %s too", o.Component(), other.ID(), describe(volume))

	isSameProject := o.Spec.ProjectDir != "" && o.Spec.ProjectDir == other.Spec.ProjectDir
	isSameService := o.Component() == other.Component() && o.Spec.Image == other.Spec.Image

	switch {
	case !other.MayRun():
	case other.Application() == o.Application():
		return fmt.Errorf("%s: stop the service %s first, or deploy it too", problem, other.Component())
	case isSameProject, isSameService:
		return fmt.Errorf("%s: if the application was renamed, run keel compose -p %s down, which keeps the data",
			problem, other.Application())
	}

	p.Warnings = append(p.Warnings, problem+": run both only if they can safely share the data")

	return nil
}

// replacedVolumes describes each writable volume whose place another volume takes.
func (p *Plan) replacedVolumes() (changes []string) {
	for _, o := range p.Store {
		old, _ := p.existing.Find(o)

		for _, before := range volumesOf(old) {
			for _, after := range volumesOf(o) {
				if before.MountPath == after.MountPath && !before.ReadOnly && describe(before) != describe(after) {
					changes = append(changes, fmt.Sprintf("%s now mounts %s at %s: "+
						"the existing data is not copied, and remains in %s",
						o.ID(), describe(after), after.MountPath, describe(before)))
				}
			}
		}
	}

	return changes
}

// movedVolumes describes each writable volume that gets another mount path, which may be a typing error. A database
// would then start empty, and still look healthy.
func (p *Plan) movedVolumes() (changes []string) {
	for _, o := range p.Store {
		old, _ := p.existing.Find(o)

		for _, before := range volumesOf(old) {
			for _, after := range volumesOf(o) {
				if describe(before) == describe(after) && !before.ReadOnly && !slices.Contains(o.Spec.MountPaths(), before.MountPath) {
					changes = append(changes, fmt.Sprintf("%s now mounts %s at %s, "+
						"and no longer finds its data at %s",
						o.ID(), describe(after), after.MountPath, before.MountPath))
				}
			}
		}
	}

	return changes
}

// passesDataOn reports whether a workload stops writing a volume that another begins to write.
func (p *Plan) passesDataOn(old Object) bool {
	next, isUpdated := p.Store.Find(old)
	isReleased := func(volume apijail.Volume) bool { return writes(old, volume) && !writes(next, volume) }

	return isUpdated && slices.ContainsFunc(p.Store, func(other Object) bool {
		return slices.ContainsFunc(p.newlyWritten(other), isReleased)
	})
}

// newlyWritten returns the volumes that the workload o mounts writable, except those that its
// Compose service already writes to before the deployment.
func (p *Plan) newlyWritten(o Object) []apijail.Volume {
	siblings := p.existing.Where(func(old Object) bool {
		return old.Application() == o.Application() && old.Component() == o.Component()
	})

	return slices.DeleteFunc(volumesOf(o), func(v apijail.Volume) bool {
		return v.ReadOnly || slices.ContainsFunc(siblings, func(old Object) bool { return writes(old, v) })
	})
}

// volumesOf returns a copy of a workload's volumes. For a Service, it returns the volumes of the first replica.
func volumesOf(o Object) []apijail.Volume {
	switch {
	case !o.IsWorkload():
		return nil
	case o.Kind == apijail.ServiceKind:
		service := apijail.Service{Metadata: o.Metadata, Spec: apijail.ServiceSpec{Template: *o.Spec}}

		return service.Replica(0).Spec.Volumes
	default:
		return slices.Clone(o.Spec.Volumes)
	}
}

func writes(o Object, volume apijail.Volume) bool {
	return slices.ContainsFunc(volumesOf(o), func(v apijail.Volume) bool { return !v.ReadOnly && overlap(v, volume) })
}

func overlap(a, b apijail.Volume) bool {
	if a.HostPath == "" || b.HostPath == "" {
		return describe(a) == describe(b)
	}

	return strings.HasPrefix(a.HostPath+"/", b.HostPath+"/") || strings.HasPrefix(b.HostPath, a.HostPath+"/")
}

func describe(v apijail.Volume) string { return cmp.Or(v.HostPath, "volume "+v.Name) }

// checkDroppedBackups warns of each backup that the deployment ends. It refuses the deployment if the backup was declared
// by other Compose files, because the likely cause is a forgotten override file.
func (p *Plan) checkDroppedBackups(request Request) error {
	untouched := p.existing.Where(func(o Object) bool { return !p.Store.Has(o) && !p.Remove.Has(o) })
	kept := backedUp(slices.Concat(untouched, p.Store))

	for _, o := range p.existing {
		files := o.Labels[apijail.ComposeFilesLabel]
		hasOtherFiles := files != "" && request.ComposeFiles != "" && files != request.ComposeFiles

		for _, data := range backedUp(Objects{o}) {
			switch {
			case slices.Contains(kept, data):
			case hasOtherFiles && !request.DropBackups:
				return jailapi.Conflict.Errorf("this deployment would end the backups of %s, which were deployed from %s: "+
					"use the same files, or confirm the end with keel compose up --drop-backups",
					data, strings.ReplaceAll(files, ":", " and "))
			default:
				kept = append(kept, data) // warn only once
				p.Warnings = append(p.Warnings, "this deployment drops the backup of "+data+
					": to continue the backups, declare them again; the existing backups remain in their repository")
			}
		}
	}

	return nil
}

func backedUp(all Objects) (data []string) {
	for _, o := range all {
		for _, v := range volumesOf(o) {
			if v.Backup.IsSet() && !slices.Contains(data, describe(v)) {
				data = append(data, describe(v))
			}
		}
	}

	return data
}

// Existing returns an object as it was before the deployment.
func (p *Plan) Existing(o Object) (Object, bool) { return p.existing.Find(o) }

// PortHolders returns the other jails that currently publish a host port which the workload o
// needs, and that the same deployment updates.
func (p *Plan) PortHolders(o Object) Objects {
	if len(o.Spec.Ports) == 0 {
		return nil
	}

	isNeeded := func(port apijail.Port) bool { return slices.ContainsFunc(o.Spec.Ports, port.Conflicts) }

	return p.existing.OfKind(apijail.Kind).Where(func(other Object) bool {
		holdsPort := other.IsWorkload() && slices.ContainsFunc(other.Spec.Ports, isNeeded)

		return holdsPort && other.Name != o.Name && p.Store.Where(Object.IsDeclared).Has(other)
	})
}
