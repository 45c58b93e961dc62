package jail

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/rootfs"
	"github.com/tlspu/keel/core/drift"
)

const hostsPath = "/etc/hosts"

// hostsFiles lets the jails of a host find each other by name. Jails that see the same names share
// one /etc/hosts, so a new jail costs one write for each application, and a lookup needs no process
// of Keel. It is safe for concurrent use.
type hostsFiles struct {
	options  *Options
	registry *registry

	mu      sync.Mutex
	written uint64 // the version of the registry that the files have
}

// A hostsView is everything that decides which names a jail sees.
type hostsView struct {
	bridge string
	domain string
	own    string // the lines from the jail's own spec
}

func viewOf(record Record) hostsView {
	spec := &record.Spec.Spec

	return hostsView{
		bridge: cmp.Or(spec.Network.Bridge, apijail.DefaultBridge),
		domain: spec.Network.Domain,
		own:    strings.Join(declaredHosts(record), "\n"),
	}
}

func (v hostsView) fileName() string {
	sum := sha256.Sum256([]byte(v.bridge + " " + v.domain + " " + v.own))

	return fmt.Sprintf("%x", sum[:12])
}

// declaredHosts returns the lines of /etc/hosts for a jail's hostname and hostAliases.
func declaredHosts(record Record) (lines []string) {
	spec := &record.Spec.Spec
	if spec.Hostname != "" {
		lines = append(lines, record.ip()+" "+spec.Hostname)
	}

	for _, alias := range spec.HostAliases {
		ip := alias.IP
		if ip == apijail.HostGateway {
			ip = apijail.Gateway(netip.MustParsePrefix(record.address())).Addr().String() // records are valid
		}

		for _, name := range alias.Hostnames {
			lines = append(lines, ip+" "+name)
		}
	}

	return lines
}

func loopbackHosts() []string { return []string{"127.0.0.1 localhost", "::1 localhost"} }

// lines returns the content of a view's file. A name from the jail's own spec hides an alias, and an
// alias hides the jail of that name.
func (v hostsView) lines(records []Record) []string {
	own := loopbackHosts()
	if v.own != "" {
		own = append(own, strings.Split(v.own, "\n")...)
	}

	var aliases, names []string
	for _, record := range records {
		network := &record.Spec.Spec.Network
		if cmp.Or(network.Bridge, apijail.DefaultBridge) != v.bridge {
			continue
		}

		names = append(names, record.ip()+" "+record.name())

		if network.Domain == v.domain {
			for _, alias := range network.Aliases {
				aliases = append(aliases, record.ip()+" "+alias)
			}
		}
	}

	return withOthers(withOthers(own, aliases), names)
}

// withOthers adds the lines for names that first does not have.
func withOthers(first, others []string) []string {
	nameOf := func(line string) string {
		_, name, _ := strings.Cut(line, " ")
		return strings.ToLower(name)
	}

	taken := make(map[string]bool, len(first))
	for _, line := range first {
		taken[nameOf(line)] = true
	}

	return append(first, slices.DeleteFunc(others, func(line string) bool { return taken[nameOf(line)] })...)
}

// fileOf returns the /etc/hosts of a jail that is about to be created. It reports false if the jail
// keeps its own, which its image or its root has. The root may not be mounted yet.
func (h *hostsFiles) fileOf(record Record, roots ...string) (file driver.File, provided bool, err error) {
	spec := &record.Spec.Spec
	file = driver.File{Path: hostsPath, Mode: 0o644}

	// OCI images expect the runtime to provide the file.
	required := record.Image != nil || spec.Network.Domain != "" || len(declaredHosts(record)) > 0

	if h.options.HostsDir == "" || !record.isStandalone() {
		lines := slices.Concat(loopbackHosts(), declaredHosts(record), []string{record.ip() + " " + record.name()})
		file.Content = strings.Join(lines, "\n") + "\n"

		return file, required, nil
	}

	if !required && slices.ContainsFunc(roots, rootfs.HasOwnHosts) {
		return file, false, nil
	}

	file.Source = h.options.HostsDir + "/" + viewOf(record).fileName()
	_, err = h.update()

	return file, true, err
}

// refresh updates the files, and reports the result if there was something to do.
func (h *hostsFiles) refresh() {
	if outdated, err := h.update(); outdated {
		h.options.Done(drift.Result{Target: "hosts", Err: err})
	}
}

// update writes the files if a record has changed since the last success.
func (h *hostsFiles) update() (outdated bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	version := h.registry.specVersion()
	if h.options.HostsDir == "" || version == h.written {
		return false, nil
	}

	var records []Record
	complete := true

	for _, s := range h.registry.all() {
		switch {
		case s.readErr != nil:
			complete = false
		case s.record.isStandalone():
			records = append(records, s.record)
		}
	}

	if err := h.write(records, complete); err != nil {
		return true, fmt.Errorf("update the names of the jails: %w", err)
	}

	h.written = version

	return true, nil
}

// write makes the files match the records. Unless those are complete, another jail may use any file.
func (h *hostsFiles) write(records []Record, complete bool) (err error) {
	views := map[hostsView]bool{}
	for _, record := range records {
		views[viewOf(record)] = true
	}

	used := map[string]bool{}
	for view := range views {
		name := view.fileName()
		used[name] = true
		err = errors.Join(err, rootfs.UpdateHosts(h.options.HostsDir+"/"+name, view.lines(records)))
	}

	if err != nil || !complete {
		return err
	}

	return rootfs.PruneHosts(h.options.HostsDir, func(name string) bool { return used[name] })
}
