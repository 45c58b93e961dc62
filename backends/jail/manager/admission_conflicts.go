package manager

import (
	"errors"
	"net/netip"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager/admission"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// assignAddress chooses the address of a jail: the address that was assigned to it earlier, or else a free address of
// the subnet. It returns "" if the spec declares an address. The caller must hold a.mu.
func (a *admitter) assignAddress(l *listing, old record.Record, j *apijail.Jail) (string, error) {
	if j.Spec.Network.Address != "" {
		return "", nil
	}

	for _, rec := range old.WithNext() {
		if rec.Address != "" {
			return rec.Address, nil
		}
	}

	used := map[netip.Addr]bool{}
	for _, rec := range a.registry.records() {
		used[netip.MustParseAddr(rec.IP())] = true // records are valid
	}

	subnet := a.options.Subnet.Masked()
	isFree := func(address netip.Addr) bool { return !used[address] && l.addresses[address] == "" }

	if address, found := a.registry.formerOwners().Choose(subnet, j.Access().Application, isFree); found {
		return netip.PrefixFrom(address, subnet.Bits()).String(), nil
	}

	return "", driver.ErrNoSpace.Withf(
		"subnet %s has no free address: set spec.network.address, or give the agent a larger --subnet", subnet)
}

// checkConflicts rejects a jail if another jail or the host already uses an address, a port or a volume that the jail
// needs. It also rejects a jail whose image or volume is being deleted. The caller must hold a.mu.
func (a *admitter) checkConflicts(l *listing, old, wanted record.Record) error {
	if err := a.checkRemovals(wanted); err != nil {
		return err
	}

	if err := a.checkCycle(wanted); err != nil {
		return err
	}

	link := linkOf(a.options.Node, &wanted)
	host := a.host()
	mine := admission.Jail{Version: wanted.Version, Link: link}
	published := slices.Clone(wanted.Spec.Spec.Ports)

	for _, other := range a.registry.records() {
		if other.Name() == wanted.Name() {
			continue
		}

		published = append(published, other.Spec.Spec.Ports...)

		if err := host.CheckConflicts(mine, admission.Jail{Version: other.Version, Link: addressingOf(&other)}); err != nil {
			return err
		}
	}

	if err := checkOverlap(l.network.value, link); err != nil {
		return err
	}

	newPorts := slices.DeleteFunc(slices.Clone(wanted.Spec.Spec.Ports), func(port apijail.Port) bool {
		// A bridge gets its gateway address only when its first jail is attached, so a port on that address cannot be
		// checked yet. The port is checked again before it is published.
		onFutureGateway := port.HostIP == link.Gateway.Addr().String() &&
			!slices.Contains(l.network.value.Bridges[link.Bridge], link.Gateway)

		isPublished := old.Spec != nil && slices.Contains(old.Spec.Spec.Ports, port)

		return onFutureGateway || isPublished || slices.ContainsFunc(a.vacated, port.Conflicts)
	})

	return errors.Join(driver.CheckSourcePorts(published), a.options.checkPorts(newPorts))
}

// checkRemovals rejects a jail whose image or volume is being deleted.
func (a *admitter) checkRemovals(wanted record.Record) error {
	if a.removing[ImageDataset(a.options.Pool, wanted.ImageID())] {
		return driver.ErrBusy.Withf("image %s is being deleted: try again afterwards", wanted.Spec.Spec.Image)
	}

	for _, name := range wanted.ManagedVolumes() {
		if a.removing[volume.Dataset(a.options.Pool, name)] {
			return driver.ErrBusy.Withf("volume %s is being deleted: try again afterwards", name)
		}
	}

	return nil
}
