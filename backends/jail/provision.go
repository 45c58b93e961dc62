package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/rootfs"
	"github.com/tlspu/keel/core/drift"
)

// up is the field of all steps that bring a jail up.
const up = "jail"

// provision creates the jail, or completes what is left of it. An existing root file
// system, as after a reboot of the host, is used and never removed. A failed step
// undoes all others, but volumes stay.
func (p *plan) provision() {
	// The mount of a directory that was replaced, as by a restore, would be in the way of the new one.
	if slices.ContainsFunc(p.spec.Volumes, p.isOutdated) {
		p.advance(up, "unmount everything below "+p.t.rootPath(), p.unmountOthers)
		return // the next round provisions it
	}

	if p.t.rec.Phase != Creating {
		p.provisioning()
	}

	if p.drifts("dataset") {
		p.cloneRoot()
	}

	p.volumes()
	p.createJail()
	p.bringUp(true)
}

func (p *plan) isOutdated(v apijail.Volume) bool {
	return p.observed("outdatedMount", v.Name) != nil
}

func (p *plan) cloneRoot() {
	datasets := p.t.Driver.Datasets
	root := p.t.rootDataset()
	image := imageDataset(p.t.Pool, p.t.rec.imageID())
	quota, _ := cmp.Or(p.spec.Resources.EphemeralStorage, apijail.DefaultEphemeralStorage).Bytes()

	clone := func(ctx context.Context) error { return datasets.Clone(ctx, image, root, quota) }
	undo := func(ctx context.Context) error { return ignore(datasets.Destroy(ctx, root), driver.ErrNotFound) }

	p.try(up, fmt.Sprintf("clone %s to %s", image, root), []drift.Path{{"dataset"}, {"image"}, {"quota"}}, clone, undo)
}

func (p *plan) createJail() {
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

	p.try(up, "create jail "+p.host, writes("root"), create, undo)
}

// provisioning records that the declared command has not been started yet.
func (p *plan) provisioning() {
	p.try(up, "record that "+p.t.name()+" is being created", nil, func(ctx context.Context) error {
		return p.t.save(ctx, p.t.rec.in(Creating))
	}, nil)
}

// destroy kills all processes of the jail and removes it, if it exists.
func (p *plan) destroy(ctx context.Context) error {
	return ignore(p.t.Driver.Jails.Destroy(ctx, p.host), driver.ErrNotFound)
}

// unmount removes the mounts of a volume in the jail. There is another one than usual if a
// symlink in its path was changed.
func (t *target) unmount(ctx context.Context, v apijail.Volume) error {
	mounts, err := listMounts(ctx, t.Driver.Mounts.List)
	errs := []error{err}
	for _, place := range t.places(mounts, v) {
		errs = append(errs, ignore(t.Driver.Mounts.Unmount(ctx, place), driver.ErrNotMounted))
	}

	return errors.Join(errs...)
}

// restart starts a jail that exists without a process. A failure undoes nothing: the
// next run continues.
func (p *plan) restart() {
	for _, v := range p.spec.Volumes {
		if p.drifts("volumes", v.Name, "mounted") {
			text := fmt.Sprintf("destroy jail %s, to mount %s before it is created again", p.host, v.Name)
			p.do(up, text, everything(), p.destroy, nil)

			return // the next round provisions it
		}
	}

	p.volumes()
	p.bringUp(false)
}

// bringUp adds what an existing jail lacks, and starts its command last. In a jail that this plan
// has created, a failure undoes the steps.
func (p *plan) bringUp(created bool) {
	drv := p.t.Driver
	link := p.t.link()
	detach := func(ctx context.Context) error { return drv.Network.Detach(ctx, link.Name) }

	var undoAttach, undoLimit action
	if created {
		undoAttach = detach
		undoLimit = func(ctx context.Context) error { return drv.Jails.RemoveLimits(ctx, p.host) }
	}

	if bridge, other := p.otherLink(link); other {
		p.try(up, fmt.Sprintf("detach %s from %v", p.host, bridge), nil, detach, nil)
	}

	if p.drifts("network") {
		p.try(up, attachText(link), writes("network"), p.attach(link), undoAttach)
	}

	if p.drifts("resources") {
		p.try(up, p.limitText(), writes("resources"), p.limit, undoLimit)
	}

	if p.t.rec.Trial.is(Probing) {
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

// start starts the command, and then records that.
func (p *plan) start(isRestart bool) {
	t := p.t
	cmd := t.rec.command()
	started := false

	p.try(up, fmt.Sprintf("start %s in %s", cmd.Argv[0], p.host), writes("running"), func(ctx context.Context) error {
		if t.Driver.QuotaNotEnforced != "" {
			_ = t.Store.reserve(ctx) // the next start tries again
		}

		t.stopping = stopProgress{}

		if err := t.Driver.Jails.Start(ctx, p.host, cmd); err != nil {
			return err
		}

		started = true

		if isRestart {
			t.history.restarts++
		}

		return nil
	}, nil)

	p.provisioned(&started)
}

// provisioned records that the jail was started. It has its own field: a running jail
// is not stopped because its record cannot be written.
func (p *plan) provisioned(started *bool) {
	p.steps = append(p.steps, drift.Step{
		Field:  "record",
		Text:   "record that " + p.t.name() + " was started",
		Writes: writes("provisioned"),
		Do: func(ctx context.Context) (bool, error) {
			if !*started || p.t.rec.Phase != Creating {
				return false, nil
			}
			return true, p.t.save(ctx, p.t.rec.started())
		},
	})
}

// volumes creates and mounts missing volumes in the order of the spec. The record has a
// volume before the jail can write to it. Nothing is mounted while the jail exists: its
// processes could replace the mount point by a symlink that leads out of it.
func (p *plan) volumes() {
	for _, v := range p.spec.Volumes {
		if p.drifts("volumes", v.Name, "size") {
			p.volumeSize(up, v)
		}

		if !p.drifts("volumes", v.Name, "mounted") {
			continue
		}

		mount := func(ctx context.Context) error { return p.mount(ctx, v) }

		undo := func(ctx context.Context) error {
			if p.stuck {
				return nil // its command may be running, and needs the volume
			}

			return p.t.unmount(ctx, v)
		}

		source := cmp.Or(v.HostPath, volumeDataset(p.t.Pool, v.Name))
		text := fmt.Sprintf("mount %s at %s of %s", source, v.MountPath, p.host)
		p.try(up, text, writes("volumes", v.Name, "mounted"), mount, undo)
	}
}

func (p *plan) mount(ctx context.Context, v apijail.Volume) error {
	t := p.t
	if v.HostPath == "" && !t.rec.hasUsed(v.Name) {
		next := t.rec
		next.UsedVolumes = append(slices.Clip(next.UsedVolumes), v.Name)
		if err := t.save(ctx, next); err != nil {
			return err
		}
	}

	if err := t.unmount(ctx, v); err != nil {
		return err
	}

	if err := t.Allowed.checkHostPath(t.rec.Spec, v.HostPath); err != nil {
		return err
	}

	return t.Driver.Mounts.Mount(ctx, t.volumePath(v), t.rootPath(), v.MountPath, v.ReadOnly)
}

// volumeSize creates a volume, or sets the quota of an existing one. Neither is ever
// undone.
// A new volume starts as a copy of the image's directory at its mount path.
func (p *plan) volumeSize(field string, v apijail.Volume) {
	t := p.t
	at := []string{"volumes", v.Name, "size"}
	dataset := volumeDataset(t.Pool, v.Name)

	if p.observed(at...) != nil {
		p.setQuota(field, dataset, v.Size, at...)
		return
	}

	p.try(field, "create volume "+dataset, writes(at...), func(ctx context.Context) error {
		// The backups of a lost volume with this name must outlast the retention of the new one.
		if err := t.Store.forgetBackup(v.Name); err != nil {
			return err
		}

		size, _ := v.Size.Bytes() // records are valid

		return t.Driver.Datasets.Create(ctx, dataset, size, func(dir string) error {
			image := t.imagePath(t.rec)
			return rootfs.CopyDirectory(image, v.MountPath, dir, t.rec.command().User)
		})
	}, nil)
}

func (p *plan) setQuota(field, dataset string, quota apijail.Memory, at ...string) {
	size, _ := quota.Bytes() // records are valid
	p.do(field, fmt.Sprintf("set quota of %s to %d bytes", dataset, size), writes(at...),
		func(ctx context.Context) error { return p.t.Driver.Datasets.SetQuota(ctx, dataset, size) }, nil)
}

// publish forwards the declared host ports and repairs the firewall, if either has drifted.
func (p *plan) publish(field string) {
	if !p.drifts("ports") && !p.drifts("firewall") {
		return
	}

	affected := []drift.Path{{"ports"}, {"firewall"}}
	p.do(field, "update the firewall rules of "+p.host, affected, func(ctx context.Context) error {
		if err := p.t.checkPorts(p.spec.Ports); err != nil {
			// The firewall is still repaired, but must not divert the host's own traffic.
			return errors.Join(err, p.t.Driver.Network.Publish(ctx, p.t.link(), nil))
		}

		return p.t.Driver.Network.Publish(ctx, p.t.link(), p.spec.Ports)
	}, nil)
}

// otherLink reports whether the jail has a link that must be replaced, because it leads
// to another bridge or has other MACs.
func (p *plan) otherLink(want driver.Link) (bridge any, other bool) {
	bridge = p.observed("network", "bridge")
	attached := bridge != nil && bridge != ""
	differs := bridge != want.Bridge || p.drifts("network", "macs")

	return bridge, attached && differs
}

func attachText(l driver.Link) string {
	return fmt.Sprintf("attach %s to %s by %s with %s", l.Jail, l.Bridge, l.Name, l.Address)
}

func (p *plan) attach(l driver.Link) action {
	return func(ctx context.Context) error {
		if err := p.t.Driver.Network.EnsureBridge(ctx, l.Bridge); err != nil {
			return err
		}
		return p.t.Driver.Network.Attach(ctx, l)
	}
}

func (p *plan) limitText() string {
	cpu := cmp.Or(p.spec.Resources.CPU, "any")
	memory := cmp.Or(p.spec.Resources.Memory, "any amount")

	return fmt.Sprintf("limit %s to %s cpu and %s of memory", p.host, cpu, memory)
}

func (p *plan) limit(ctx context.Context) error {
	return p.t.Driver.Jails.SetLimits(ctx, p.host, limitsOf(p.spec))
}

// repair fixes what can be fixed while the jail runs.
func (p *plan) repair() {
	for _, v := range p.spec.Volumes {
		at := []string{"volumes", v.Name}
		switch {
		case p.isOutdated(v) && v.HostPath != "":
			p.steps = append(p.steps, drift.Step{
				Text:   fmt.Sprintf("mount %s at %s", v.HostPath, v.MountPath),
				Writes: writes(at...),
				Note:   fmt.Sprintf("it was replaced on the host: %s sees that after a restart", p.host),
			})
		case p.drifts(append(at, "mounted")...):
			p.steps = append(p.steps, drift.Step{
				Text:   fmt.Sprintf("mount %s at %s", v.Name, v.MountPath),
				Writes: writes(at...),
				Refuse: fmt.Sprintf(
					"%s runs without it, and what it has written there since would be hidden: save that, then stop its command",
					p.host),
			})
		case p.drifts(append(at, "size")...):
			p.volumeSize("", v)
		}
	}

	link := p.t.link()
	bridge, other := p.otherLink(link)
	switch {
	case !p.drifts("network"):
	case other:
		p.steps = append(p.steps, drift.Step{
			Text:   attachText(link),
			Writes: writes("network"),
			Note:   fmt.Sprintf("%s keeps its link to %v until it is started again", p.host, bridge),
		})
	default:
		p.do("", attachText(link), writes("network"), p.attach(link), nil)
	}

	if p.drifts("resources") {
		p.do("", p.limitText(), writes("resources"), p.limit, nil)
	}

	p.publish("")

	if p.drifts("quota") {
		p.setQuota("", p.t.rootDataset(), p.spec.Resources.EphemeralStorage, "quota")
	}
	if p.drifts("provisioned") {
		p.provisioned(new(true))
	}
}
