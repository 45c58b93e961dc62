package jail

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/host"
)

// command combines the spec with the image's defaults, by the rules of a Kubernetes container.
func (r Record) command() driver.Command {
	spec := r.effectiveSpec()
	img := cmp.Or(r.Image, &image.Image{})

	c := driver.Command{
		User:       cmp.Or(spec.User, img.User),
		Dir:        cmp.Or(spec.WorkingDir, img.WorkingDir),
		Env:        slices.Clone(img.Env),
		StopSignal: cmp.Or(spec.Lifecycle.StopSignal, img.StopSignal),
	}

	switch {
	case len(spec.Command) > 0:
		c.Argv = slices.Concat(spec.Command, spec.Args)
	case len(spec.Args) > 0:
		c.Argv = slices.Concat(img.Entrypoint, spec.Args)

		// The first argument is then the program, whose name appears in messages.
		if len(img.Entrypoint) == 0 {
			c.Argv[0] = r.Spec.Spec.Args[0]
		}
	default:
		c.Argv = slices.Concat(img.Entrypoint, img.Cmd)
	}

	for _, e := range spec.Env {
		c.Env = append(c.Env, e.Name+"="+e.Value)
	}

	return c
}

// sandbox returns how the jail differs from the default one, on a host with this operating system.
func (r Record) sandbox(system string) driver.Sandbox {
	spec := &r.Spec.Spec
	security := spec.SecurityContext

	// s6-overlay, OpenRC and BusyBox's init refuse to run as another process than PID 1.
	bringsInit := system == "linux" && slices.Contains([]string{"/init", "/sbin/init"}, r.command().Argv[0])

	return driver.Sandbox{
		NoInit:          isFalse(spec.Init) || (spec.Init == nil && bringsInit),
		Capabilities:    security.Capabilities,
		NoNewPrivileges: isFalse(security.AllowPrivilegeEscalation),
		ReadOnlyRoot:    security.ReadOnlyRootFilesystem,
		Sysctls:         security.Sysctls,
		Devices:         spec.Devices,
		Tmpfs:           spec.Tmpfs,
	}
}

// isFalse reports whether an optional field is declared as false.
func isFalse(value *bool) bool { return value != nil && !*value }

// readinessProbe returns the declared probe, or else the image's HEALTHCHECK, or nil.
func (r Record) readinessProbe() *apijail.Probe {
	spec := &r.Spec.Spec
	if spec.ReadinessProbe != nil || r.Image == nil || isFalse(spec.ImageHealthcheck) {
		return spec.ReadinessProbe
	}

	return r.Image.Healthcheck.Probe()
}

// config returns what the driver needs to create the jail.
func (t *target) config() (driver.Config, error) {
	spec := t.rec.effectiveSpec()
	c := driver.Config{
		Name:       HostName(t.name()),
		Hostname:   cmp.Or(spec.Hostname, t.name()),
		Root:       t.rootPath(),
		Parameters: spec.Parameters,
		Sandbox:    t.rec.sandbox(t.Driver.OS),
	}

	// The operator may have withdrawn a permission since the spec was admitted.
	if err := t.Allowed.CheckSandbox(spec); err != nil {
		return c, err
	}

	for _, f := range spec.Files {
		mode, _ := f.Perm() // records are valid
		if f.Sensitive {
			f.Owner = cmp.Or(f.Owner, t.rec.command().User)
		}

		c.Files = append(c.Files, driver.File{Path: f.Path, Content: f.Content, Mode: mode, Owner: f.Owner})
	}

	needsDefault := func(path string) bool {
		declared := slices.ContainsFunc(c.Files, func(f driver.File) bool { return f.Path == path })

		return !declared && !coveredBy(path, volumePaths(spec.Volumes))
	}

	if needsDefault(hostsPath) {
		imageRoot := t.imagePath(t.rec)

		hosts, provided, err := t.hostsFiles.fileOf(t.rec, imageRoot, c.Root)
		if err != nil {
			return c, err
		}

		if provided {
			c.Files = append(c.Files, hosts)
		}
	}

	if t.rec.Image != nil && t.Driver.OS == "linux" && needsDefault("/etc/hostname") {
		c.Files = append(c.Files, driver.File{Path: "/etc/hostname", Content: c.Hostname + "\n", Mode: 0o644})
	}

	content, err := resolvConf(spec.DNSConfig, t.ResolvConfs)
	if content != "" && needsDefault("/etc/resolv.conf") {
		c.Files = append(c.Files, driver.File{Path: "/etc/resolv.conf", Content: content, Mode: 0o644})
	}

	return c, err
}

// resolvConf returns the declared resolver configuration, or else that of the first host file
// with a name server that a jail can reach. It returns "" if there is none.
func resolvConf(dns *apijail.DNSConfig, hostFiles []string) (string, error) {
	if dns != nil {
		text := "nameserver " + strings.Join(dns.Nameservers, "\nnameserver ") + "\n"
		if len(dns.Searches) > 0 {
			text += "search " + strings.Join(dns.Searches, " ") + "\n"
		}

		return text, nil
	}

	for _, file := range hostFiles {
		data, err := os.ReadFile(file)
		if err != nil && !host.IsMissing(err) {
			return "", err
		}

		servers, options := usableResolvConf(string(data))
		if servers != "" {
			return servers + options, nil
		}
	}

	return "", nil
}

// usableResolvConf returns the lines of a host's resolv.conf that also work in a jail.
func usableResolvConf(text string) (servers, options string) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}

		switch words[0] {
		case "nameserver":
			if addr, _ := netip.ParseAddr(words[1]); addr.Is4() && !addr.IsLoopback() {
				servers += "nameserver " + words[1] + "\n"
			}
		case "search", "domain", "options":
			options += strings.Join(words, " ") + "\n"
		}
	}

	return servers, options
}

// Command returns the user, environment and directory of a jail's command, for running
// another program like it.
func (m *Manager) Command(name string, argv []string) (c driver.Command) {
	if current, _ := m.registry.get(name); current.record.Spec != nil {
		c = current.record.command()
	}

	c.Argv = argv
	return c
}
