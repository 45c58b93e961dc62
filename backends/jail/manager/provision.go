package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/drift"
)

// up is the group name (drift.Step.Field) of all steps that create and start a jail. If one step of
// the group fails, the earlier ones are undone.
const up = "jail"

// A provisionPlan adds the steps that create, start and repair a jail.
type provisionPlan struct {
	*plan

	stuck bool // the jail could not be destroyed while a failed attempt was undone
}

func (p *plan) provisioning() *provisionPlan { return &provisionPlan{plan: p} }

// create adds the steps that create and start the jail. It reuses the parts that already exist. In particular, an
// existing root file system, for example after a reboot, is used and never removed. If a step fails, the earlier steps
// are undone, but volumes are kept.
func (p *provisionPlan) create() {
	// If a directory was replaced, for example by a restore, its old mount would be in the way of the new mount.
	if slices.ContainsFunc(p.seen.volumes, func(v volumeObservation) bool { return v.outdated }) {
		p.advance(up, "unmount everything below "+p.t.rootPath(), p.t.mounts().UnmountAll)
		return // the next plan creates the jail
	}

	if p.t.rec.Phase != record.Creating {
		p.recordCreating()
	}

	if p.seen.dataset.drifts() {
		p.cloneRoot()
	}

	p.volumes()
	p.createJail()
	p.bringUp(true)
}

func (p *provisionPlan) cloneRoot() {
	datasets := p.t.Driver.Datasets
	root := p.t.rootDataset()
	image := ImageDataset(p.t.Pool, p.t.rec.ImageID())
	quota, _ := cmp.Or(p.spec.Resources.EphemeralStorage, apijail.DefaultEphemeralStorage).Bytes()

	clone := func(ctx context.Context) error {
		// Create host paths only together with a new root. A directory that is missing later, after a reboot, may be on
		// a disk that was not mounted.
		if err := p.t.mounts().CreateHostPaths(); err != nil {
			return err
		}

		if p.t.rec.Image != nil && p.t.Images != nil {
			p.t.Images.MarkRun(p.t.rec.WorkloadName(), p.t.rec.Image, p.t.rec.HasFailure())
		}

		return datasets.Clone(ctx, image, root, quota)
	}

	undo := func(ctx context.Context) error { return ignore(datasets.Destroy(ctx, root), driver.ErrNotFound) }

	affected := []drift.Path{{fieldDataset}, {fieldImage}, {fieldQuota}}
	p.try(up, fmt.Sprintf("clone %s to %s", image, root), affected, clone, undo)
}

func (p *provisionPlan) createJail() {
	create := func(ctx context.Context) error {
		config, err := p.t.config()
		if err != nil {
			return err
		}

		return p.t.Driver.Jails.Create(ctx, config)
	}

	undo := func(ctx context.Context) error {
		err := p.destroy(ctx)
		p.stuck = err != nil

		return err
	}

	p.try(up, "create jail "+p.host, writes(fieldRoot), create, undo)
}

// recordCreating adds a step that saves the jail's phase as Creating, which means that its command
// has not been started yet.
func (p *provisionPlan) recordCreating() {
	p.try(up, "record that "+p.t.name()+" is being created", nil, func(ctx context.Context) error {
		return p.t.save(ctx, p.t.rec.In(record.Creating))
	}, nil)
}

// restart adds the steps that start the command of a jail which exists but has no process. A failed step undoes
// nothing, and the next run continues from there.
func (p *provisionPlan) restart() {
	for _, v := range p.seen.volumes {
		if v.mounted.drifts() {
			text := fmt.Sprintf("destroy jail %s, to mount %s before it is created again", p.host, v.Name)
			p.do(up, text, everything(), p.destroy, nil)

			return // the next plan creates the jail again
		}
	}

	p.volumes()
	p.bringUp(false)
}

// bringUp adds the steps that set up the network and limits of an existing jail, and then start its command. Set the
// created argument if this plan has created the jail. A failure then undoes the steps.
func (p *provisionPlan) bringUp(created bool) {
	drv := p.t.Driver
	link := p.t.link()
	detach := func(ctx context.Context) error { return drv.Network.Detach(ctx, link.Name) }

	var undoAttach, undoLimit action
	if created {
		undoAttach = detach
		undoLimit = func(ctx context.Context) error { return drv.Jails.RemoveLimits(ctx, p.host) }
	}

	if p.seen.network.hasOtherLink() {
		p.try(up, fmt.Sprintf("detach %s from %s", p.host, p.seen.network.bridge.value()), nil, detach, nil)
	}

	if p.seen.network.policy.drifts() {
		p.try(up, p.policyText(), writes(fieldIsolation), p.setPolicy, nil)
	}

	if p.seen.network.linkDrifts() {
		p.try(up, attachText(link), writes(fieldNetwork), p.attach(link), undoAttach)
	}

	if p.seen.limits.drifts() {
		p.try(up, p.limitText(), writes(fieldResources), p.limit, undoLimit)
	}

	if p.t.rec.Update.Stage == record.Probing {
		p.try(
			up,
			"isolate "+p.host,
			nil,
			func(ctx context.Context) error { return drv.Quarantine.Impose(ctx, link) },
			nil,
		)
	} else {
		p.publish(up)
	}

	p.start(!created)
}

// start adds the steps that start the command, and then record that it was started.
func (p *provisionPlan) start(isRestart bool) {
	t := p.t
	cmd := t.rec.Workload().Command()
	started := false

	p.try(up, fmt.Sprintf("start %s in %s", cmd.Argv[0], p.host), writes(fieldRunning), func(ctx context.Context) error {
		if t.Driver.QuotaNotEnforced != "" {
			_ = t.Store.Ballast().Fill(ctx) // after an error, the next start tries again
		}

		t.stopping = stopProgress{}

		// Record the start of a one-off command beforehand. After a power cut, it is better that the command has not
		// run at all than that it runs twice.
		if t.rec.IsOneOff() {
			if err := t.save(ctx, t.rec.Started()); err != nil {
				return err
			}
		}

		if err := t.Driver.Jails.Start(ctx, p.host, cmd); err != nil {
			return err
		}

		started = true

		if isRestart {
			t.history.restarts++
		}

		return nil
	}, nil)

	p.recordStarted(&started)
}

// recordStarted adds a step that saves the jail's phase as Started, provided that *started is true
// by then. The step is in an undo group of its own, so a failure to save does not stop the running
// jail.
func (p *provisionPlan) recordStarted(started *bool) {
	p.steps = append(p.steps, drift.Step{
		Field:  "record",
		Text:   "record that " + p.t.name() + " was started",
		Writes: writes(fieldProvisioned),
		Do: func(ctx context.Context) (bool, error) {
			if !*started || p.t.rec.Phase != record.Creating {
				return false, nil
			}
			return true, p.t.save(ctx, p.t.rec.Started())
		},
	})
}

// volumes adds the steps that create and mount the missing volumes, in the order of the spec. Before the jail can write
// to a volume, the volume is recorded as possibly holding data (Record.UsedVolumes).
//
// Nothing is mounted while the jail exists, because the jail's processes could replace the mount point with a symlink
// that leads out of the jail.
func (p *provisionPlan) volumes() {
	for _, v := range p.seen.volumes {
		if v.quota.drifts() {
			p.volumeSize(up, v)
		}

		if !v.mounted.drifts() {
			continue
		}

		mount := func(ctx context.Context) error { return p.mount(ctx, v.Volume) }

		undo := func(ctx context.Context) error {
			if p.stuck {
				return nil // the jail's command may be running, and needs the volume
			}

			return p.t.mounts().Unmount(ctx, v.Volume)
		}

		source := cmp.Or(v.HostPath, volume.Dataset(p.t.Pool, v.Name))
		text := fmt.Sprintf("mount %s at %s of %s", source, v.MountPath, p.host)
		p.try(up, text, writes(fieldVolumes, v.field, fieldMounted), mount, undo)
	}
}

func (p *provisionPlan) mount(ctx context.Context, v apijail.Volume) error {
	t := p.t
	if err := p.admitVolume(ctx, t.rec, v, true); err != nil {
		return err
	}

	if v.IsManaged() && !t.rec.HasUsed(v.Name) {
		fill := func(dir string) error { return t.fillFromImage(ctx, v, dir) }
		if err := t.workers.volumes.Admission.Seed(ctx, v.Name, fill); err != nil {
			return err
		}

		next := t.rec
		next.UsedVolumes = append(slices.Clip(next.UsedVolumes), v.Name)
		if err := t.save(ctx, next); err != nil {
			return err
		}
	}

	if err := t.mounts().Unmount(ctx, v); err != nil {
		return err
	}

	return t.mounts().Mount(ctx, v)
}

// volumeSize adds the step that creates a volume, or that sets the quota of an existing volume. Neither step is ever
// undone. A new volume starts as a copy of the image's directory at the volume's mount path.
func (p *provisionPlan) volumeSize(field string, v volumeObservation) {
	t := p.t
	at := []string{fieldVolumes, v.field, fieldSize}
	dataset := volume.Dataset(t.Pool, v.Name)

	if v.quota.exists() {
		p.setQuota(field, dataset, v.Size, at...)
		return
	}

	p.try(field, "create volume "+dataset, writes(at...), func(ctx context.Context) error {
		size, _ := v.Size.Bytes() // records are valid

		return t.workers.volumes.Admission.Create(ctx, volumeUse(t.rec, v.Volume), size, func(dir string) error {
			return t.fillFromImage(ctx, v.Volume, dir)
		})
	}, nil)
}

func (t *target) fillFromImage(ctx context.Context, v apijail.Volume, dir string) error {
	return t.readImage(ctx, t.rec, func(image string) error {
		return t.Driver.CopyDirectory(ctx, image, v.MountPath, dir, t.rec.Workload().Command().User)
	})
}

func (p *provisionPlan) setQuota(field, dataset string, quota apijail.Memory, at ...string) {
	size, _ := quota.Bytes() // records are valid
	p.do(field, fmt.Sprintf("set quota of %s to %d bytes", dataset, size), writes(at...),
		func(ctx context.Context) error { return p.t.Driver.Datasets.SetQuota(ctx, dataset, size) }, nil)
}

// publish adds the step that forwards the declared host ports and repairs the firewall, if either has drifted.
func (p *provisionPlan) publish(field string) {
	if !p.seen.network.ports.drifts() && !p.seen.network.firewallModified {
		return
	}

	affected := []drift.Path{{fieldPorts}, {fieldFirewall}}
	p.do(field, "update the firewall rules of "+p.host, affected, func(ctx context.Context) error {
		if err := p.t.checkPorts(p.spec.Ports); err != nil {
			// Still repair the firewall, but without the ports, which would divert the host's own traffic.
			return errors.Join(err, p.t.Driver.Network.Publish(ctx, p.t.link(), nil))
		}

		return p.t.Driver.Network.Publish(ctx, p.t.link(), p.spec.Ports)
	}, nil)
}

func (p *provisionPlan) policyText() string { return "set the isolation rules of " + p.host }

func (p *provisionPlan) setPolicy(ctx context.Context) error {
	return p.t.Driver.Isolate(ctx, func(policy *isolation.Policy) {
		// Also set the rules of the jails that declare internal networks. After a reboot, this jail may start before
		// the jail that declares their common network as internal.
		for _, other := range p.t.registry.all() {
			_, isKnown := policy.Jails[other.status.Name]
			isLive := other.readErr == nil && other.record.Phase != record.Deleting

			if !isKnown && isLive && len(other.record.Spec.Spec.Network.InternalNetworks) > 0 {
				policy.SetJail(other.status.Name, p.t.policyOf(other.record))
			}
		}

		policy.SetJail(p.t.name(), p.t.policyOf(p.t.rec))
	})
}

func attachText(l driver.Link) string {
	return fmt.Sprintf("attach %s to %s by %s with %s", l.Jail, l.Bridge, l.Name, l.Address)
}

func (p *provisionPlan) attach(l driver.Link) action {
	return func(ctx context.Context) error {
		if err := p.t.Driver.Network.EnsureBridge(ctx, l.Bridge); err != nil {
			return err
		}
		return p.t.Driver.Network.Attach(ctx, l)
	}
}

func (p *provisionPlan) limitText() string {
	cpu := cmp.Or(p.spec.Resources.CPU, "any")
	memory := cmp.Or(p.spec.Resources.Memory, "any amount")

	return fmt.Sprintf("limit %s to %s cpu and %s of memory", p.host, cpu, memory)
}

func (p *provisionPlan) limit(ctx context.Context) error {
	return p.t.Driver.Jails.SetLimits(ctx, p.host, limitsOf(p.spec))
}

// repair adds the steps that fix drift while the jail keeps running. Drift that needs a restart is only reported.
func (p *provisionPlan) repair() {
	for _, v := range p.seen.volumes {
		at := []string{fieldVolumes, v.field}
		switch {
		case v.outdated && v.HostPath != "":
			p.steps = append(p.steps, drift.Step{
				Text:   fmt.Sprintf("mount %s at %s", v.HostPath, v.MountPath),
				Writes: writes(at...),
				Note: fmt.Sprintf("the path was replaced on the host: %s will see the new content after a restart",
					p.host),
			})
		case v.mounted.drifts():
			p.steps = append(p.steps, drift.Step{
				Text:   fmt.Sprintf("mount %s at %s", v.Name, v.MountPath),
				Writes: writes(at...),
				Refuse: fmt.Sprintf(
					"%s is running without this volume, and mounting it would hide what the jail has written to that "+
						"path: save those files, then stop the jail's command",
					p.host),
			})
		case v.quota.drifts():
			p.volumeSize("", v)
		}
	}

	if p.seen.network.policy.drifts() {
		p.do("", p.policyText(), writes(fieldIsolation), p.setPolicy, nil)
	}

	link := p.t.link()
	bridge := p.seen.network.bridge.value()

	switch {
	case !p.seen.network.linkDrifts():
	case p.seen.network.hasOtherLink():
		p.steps = append(p.steps, drift.Step{
			Text:   attachText(link),
			Writes: writes(fieldNetwork),
			Note:   fmt.Sprintf("%s keeps its link to %v until it is started again", p.host, bridge),
		})
	default:
		p.do("", attachText(link), writes(fieldNetwork), p.attach(link), nil)
	}

	if p.seen.limits.drifts() {
		p.do("", p.limitText(), writes(fieldResources), p.limit, nil)
	}

	p.publish("")

	if p.seen.quota.drifts() {
		p.setQuota("", p.t.rootDataset(), p.spec.Resources.EphemeralStorage, fieldQuota)
	}
	if p.seen.command.recorded.drifts() {
		p.recordStarted(new(true))
	}
}
