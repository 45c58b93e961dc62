package manager

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager/dnsconfig"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/drift"
)

const hostsPath = "/etc/hosts"

// hostsFiles maintains the /etc/hosts files through which the jails of a host find each other by name. Jails that see
// the same names share one file. A new jail therefore costs one write for each application, and a name lookup needs no
// Keel process. It is safe for concurrent use.
type hostsFiles struct {
	options  *Options
	registry *registry

	mu      sync.Mutex
	written uint64 // the registry's specVersion when the files were last written
}

func namesOf(r record.Record) dnsconfig.Jail {
	address := netip.MustParsePrefix(r.Prefix()) // records are valid
	if r.Spec.Spec.HostNetwork {
		address = apijail.Gateway(address)
	}

	return dnsconfig.Jail{Name: r.Name(), Address: address, Spec: &r.Spec.Spec}
}

// fileOf returns the /etc/hosts to mount in a jail that is about to be created. provided is false
// if the jail should keep its own /etc/hosts instead. roots are the directories in which to look
// for that own file: the jail's image and its root file system.
func (h *hostsFiles) fileOf(rec record.Record, roots ...string) (file driver.File, provided bool, err error) {
	names := namesOf(rec)
	file = driver.File{Path: hostsPath, Mode: 0o644}

	if rec.Spec.Spec.HostNetwork {
		ofHost, err := os.ReadFile(hostsPath)
		file.Content = names.PrivateHosts() + string(ofHost)

		return file, true, ignore(err, os.ErrNotExist)
	}

	// OCI images expect the runtime to provide the file.
	required := rec.Image != nil || names.DeclaresNames()

	if h.options.HostsDir == "" || !rec.IsStandalone() {
		file.Content = names.PrivateHosts()

		return file, required, nil
	}

	// A base image that lists other machines keeps its own file, unless the spec declares a domain or names.
	if !required && slices.ContainsFunc(roots, rootfs.HasOwnHosts) {
		return file, false, nil
	}

	file.Source = names.SharedHosts(h.options.HostsDir)
	_, err = h.update()

	return file, true, err
}

// refresh rewrites the jails' /etc/hosts files if they are outdated, and reports the outcome to
// Options.Done.
func (h *hostsFiles) refresh() {
	if outdated, err := h.update(); outdated {
		h.options.Done(drift.Result{Target: "hosts", Err: err})
	}
}

// update rewrites the jails' /etc/hosts files if a jail was added, removed or changed since they
// were last written. It reports whether they were outdated.
func (h *hostsFiles) update() (outdated bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	version := h.registry.specVersion()
	if h.options.HostsDir == "" || version == h.written {
		return false, nil
	}

	var jails []dnsconfig.Jail
	complete := true

	for _, s := range h.registry.all() {
		switch {
		case s.readErr != nil:
			complete = false
		case s.record.IsStandalone():
			jails = append(jails, namesOf(s.record))
		}
	}

	if err := dnsconfig.WriteHosts(h.options.HostsDir, jails, complete); err != nil {
		return true, fmt.Errorf("update the names of the jails: %w", err)
	}

	h.written = version

	return true, nil
}
