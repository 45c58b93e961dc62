package monit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const systemctl = "/usr/bin/systemctl"

// A writer builds a Monit control file.
type writer struct {
	strings.Builder
	Settings
	errs []error
}

func (s Settings) newWriter(source string) *writer {
	w := &writer{Settings: s}
	w.line("%s from %s\n# Do not edit: keel spec apply overwrites this file.", Header, source)
	return w
}

func (w *writer) line(format string, args ...any) {
	_, _ = fmt.Fprintf(w, format+"\n", args...)
}

// alert writes a test that runs "keel notify" when the test fails, about once an hour while the failure lasts, and on
// recovery.
func (w *writer) alert(test, level, args string) {
	w.line(`    if %s then exec "%s"`, test, w.notifyCommand(level, args))
	w.line("        repeat every %d cycles", max(1, (3600+w.Cycle/2)/w.Cycle))
	w.line(`    else if succeeded then exec "%s"`, w.notifyCommand("recovery", args))
}

// sustained writes a Monit test that runs "keel notify" once the test has failed for the given number of minutes. If
// that takes more poll cycles than Monit supports, it records an error. The check argument is the spec key to name in
// that error.
func (w *writer) sustained(check string, minutes float64, test, level, args string) {
	cycles := w.Cycles(int(minutes))
	if cycles > manifest.MaxCycles {
		w.errs = append(w.errs, fmt.Errorf(
			"monitor.checks.%s.for_minutes needs %d cycles of %d s, but Monit allows %d: lower for_minutes, "+
				"or raise \"set daemon\" in %s",
			check, cycles, w.Cycle, manifest.MaxCycles, ControlFile))
	}

	if cycles > 1 {
		test += fmt.Sprintf(" for %d cycles", cycles)
	}

	w.line("    # for_minutes: %d", int(minutes))
	w.alert(test, level, args)
}

func decimal(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

var nonAlphanumeric = regexp.MustCompile(`[^A-Za-z0-9]`)

// RenderChecks returns the Monit configuration for the resource checks in a spec's monitor section, such as the disk
// usage of the given mount points. Keel installs it as ChecksFile.
func (s Settings) RenderChecks(spec *apispec.Spec, mounts []string) (string, error) {
	w := s.newWriter("the monitor section of the instance spec")
	if !s.hasHTTPD {
		w.line("\nset httpd unixsocket /run/monit.sock uid root gid root permission 0600\n    allow localhost")
	}

	names := slugs{}
	w.diskChecks(spec, mounts, names)
	w.systemChecks(spec)
	w.networkChecks(spec, names)

	return w.String(), errors.Join(w.errs...)
}

// checkSetting returns a number from the spec, at the given path below monitor.checks. It returns the fallback if the
// spec omits the setting.
func checkSetting(spec *apispec.Spec, fallback float64, path ...string) float64 {
	return spec.Number(fallback, append([]string{"monitor", "checks"}, path...)...)
}

// slugs is the set of name suffixes that the checks of a control file already use, in lower case.
type slugs map[string]bool

// add converts name to a unique suffix for a check name, and marks the suffix as taken. For example, "/var/lib" becomes
// "var_lib", or "var_lib_2" if "var_lib" is taken. "/" becomes "root".
func (taken slugs) add(name string) string {
	base := cmp.Or(strings.Trim(nonAlphanumeric.ReplaceAllString(name, "_"), "_"), "root")

	slug := base
	for n := 2; taken[strings.ToLower(slug)]; n++ {
		slug = fmt.Sprintf("%s_%d", base, n)
	}

	taken[strings.ToLower(slug)] = true
	return slug
}

func (w *writer) diskChecks(spec *apispec.Spec, mounts []string, names slugs) {
	diskChecks := []struct {
		check    string
		level    string
		resource string
		limit    float64
	}{
		{"disk", "warn", "space", 80},
		{"disk", "critical", "space", 90},
		{"inodes", "critical", "inode", 90},
	}
	for _, mount := range mounts {
		name := names.add(mount)
		for _, c := range diskChecks {
			limit := decimal(checkSetting(spec, c.limit, c.check, c.level))
			w.line("\ncheck filesystem keel_%s_%s_%s with path %q", c.check, c.level, name, mount)
			w.alert(c.resource+" usage > "+limit+"%", c.level, c.check+" --path "+mount+" --threshold "+limit)
		}
	}
}

func (w *writer) systemChecks(spec *apispec.Spec) {
	systemChecks := []struct {
		key     string
		check   string
		test    string
		limit   float64
		minutes float64
	}{
		{"memory", "memory", "memory usage > %s%%", 85, 5},
		{"swap", "swap", "swap usage > %s%%", 50, 5},
		{"cpu", "cpu", "cpu usage > %s%%", 90, 10},
		{"load_per_core", "load", "loadavg (1min) per core > %s", 2, 10},
	}
	for _, c := range systemChecks {
		limit := decimal(checkSetting(spec, c.limit, c.key, "warn"))
		minutes := checkSetting(spec, c.minutes, c.key, "for_minutes")

		w.line("\ncheck system keel_%s", c.check)
		w.sustained(c.key, minutes, fmt.Sprintf(c.test, limit), "warn", c.check+" --threshold "+limit)
	}
}

func (w *writer) networkChecks(spec *apispec.Spec, names slugs) {
	for _, device := range spec.Keys("monitor", "checks", "network") {
		key := "network." + device
		minutes := checkSetting(spec, 5, "network", device, "for_minutes")
		w.line("\ncheck network keel_network_%s with interface %q", names.add(device), device)

		if spec.Bool("monitor", "checks", "network", device, "link") {
			w.sustained(key, minutes, "failed link", "critical", "link --iface "+device)
		}

		if mbit := checkSetting(spec, 0, "network", device, "max_mbit"); mbit > 0 {
			for _, direction := range []string{"upload", "download"} {
				test := fmt.Sprintf("%s > %.0f B/s", direction, mbit*1e6/8)
				args := "throughput --iface " + device + " --direction " + direction + " --threshold " + decimal(mbit)
				w.sustained(key, minutes, test, "warn", args)
			}
		}
	}
}

// RenderManifest returns the Monit configuration that watches the processes and runs the health checks of the appliance
// and its enabled overlays. Keel installs it as ManifestFile. RenderManifest also returns a warning for each health
// check that is omitted because Monit could not run it.
func (s Settings) RenderManifest(
	spec *apispec.Spec,
	selection *manifest.Selection,
	services Services,
) (text string, warnings []string) {
	w := s.newWriter("the manifests of appliance " + selection.Top().Name)
	processes := map[string]manifest.Process{}
	loopback := map[int]string{}

	for _, p := range selection.Processes() {
		processes[p.Name] = p

		for _, l := range p.Listen {
			loopback[l.Port] = cmp.Or(l.Address, loopback[l.Port])
		}

		w.line("\ncheck program %s with path \"%s is-active --quiet %s\"",
			UnitCheck(p), systemctl, services.units(p.Unit))
		w.supervise("status != 0 for 2 cycles", p.Name, asMonitCounts(p, selection), systemctl+" restart "+p.Unit)
	}

	wireguard := func(key string) string { return spec.Text("network", "overlay", "wireguard", key) }
	mesh, _, _ := strings.Cut(cmp.Or(wireguard("address"), wireguard("ipv4_address")), "/")

	for _, m := range selection.Active() {
		for _, c := range m.Checks {
			process, running := processes[c.Process]
			if c.Process != "" && !running {
				continue // the process belongs to a disabled overlay
			}

			switch {
			case c.Address == manifest.Mesh && mesh == "":
				warnings = append(warnings, fmt.Sprintf("check %s is omitted: it needs network.overlay.wireguard",
					c.Name))
			case slices.ContainsFunc(c.Command, needsQuotes):
				warnings = append(warnings, fmt.Sprintf(
					"check %s is omitted: Monit cannot pass arguments with white space or quotes",
					c.Name))
			case c.Address == manifest.Mesh:
				w.probe(c, mesh, process)
			default:
				w.probe(c, services.address(c, loopback[c.Port]), process)
			}
		}
	}

	return w.String(), warnings
}

// asMonitCounts returns p with the restart limit to write into Monit's configuration. If the
// process has a health check, Monit counts each restart twice, so the limit is doubled.
func asMonitCounts(p manifest.Process, selection *manifest.Selection) manifest.Process {
	// In Monit, the health check depends on a second check that watches the process's unit. Monit
	// reads that check's failed result again when it starts the health check.
	hasProbe := slices.ContainsFunc(selection.Active(), func(m *manifest.Manifest) bool {
		return slices.ContainsFunc(m.Checks, func(c manifest.Check) bool { return c.Process == p.Name })
	})

	if p.Limit != nil && hasProbe {
		attempts := min(2*p.Limit.Attempts, manifest.MaxCycles)
		cycles := max(p.Limit.WithinCycles, attempts) // Monit rejects a limit with fewer cycles than restarts

		p.Limit = &manifest.RestartLimit{Attempts: attempts, WithinCycles: cycles}
	}

	return p
}

// needsQuotes reports whether an argument would need quotes, which Monit does not support.
func needsQuotes(arg string) bool {
	return arg == "" || strings.ContainsAny(arg, " \t\r\n\"'\\")
}

// probe writes the Monit check for a manifest's health check. The check either runs a command or connects to the given
// address. Pass the process that is checked, or the zero Process if the health check names none.
func (w *writer) probe(c manifest.Check, address string, p manifest.Process) {
	head := fmt.Sprintf("host keel-check-%s with address %s", c.Name, address)
	test := fmt.Sprintf("failed port %d ", c.Port)
	restart := fmt.Sprintf("%s monit-restart --unit %s --address %s --port %d", w.Keel, p.Unit, address, c.Port)

	switch c.Type {
	case "command":
		restart = systemctl + " restart " + p.Unit
		head = fmt.Sprintf(`program keel-check-%s with path "%s"`, c.Name, strings.Join(c.Command, " "))
		test = "status != 0"
	case "http":
		scheme := "http"
		if c.TLS {
			scheme = "https"
		}

		test += fmt.Sprintf(`protocol %s request "%s" status = %d`, scheme, c.Path, c.Expect)
	case "tcp":
		test += "type tcp"
	default:
		test += "protocol " + c.Protocol
	}

	w.line("\ncheck %s", head)

	if c.EveryCycles != nil && *c.EveryCycles > 1 {
		w.line("    every %d cycles", *c.EveryCycles)
	}
	if c.Process != "" {
		w.line("    depends on %s", UnitCheck(p))
	}
	if c.OnFailure != "restart" {
		p.Limit = nil
	}

	// If the unit has stopped, the check of the unit must act before this probe does. Otherwise both would restart the
	// unit. That check takes two cycles, and Monit reads the result of a program one cycle late, so a probe that
	// restarts the unit waits for four cycles.
	cycles := 2
	if p.Limit != nil {
		cycles = 4
	}

	w.supervise(fmt.Sprintf("%s for %d cycles", test, cycles), c.Name, p, restart)
}

// supervise writes what Monit does when a test fails. Monit always sends an alert. If the process may be restarted
// (p.Limit is not nil), Monit also runs the restart command. After too many restarts, Monit stops running the check and
// sends another alert.
func (w *writer) supervise(test, name string, p manifest.Process, restart string) {
	args := " --name " + name
	if p.Unit != "" {
		args += " --unit " + p.Unit
	}

	if p.Limit == nil {
		w.alert(test, "critical", "service"+args)
		return
	}

	w.line(`    start program = "%s start %s"`, systemctl, p.Unit)
	w.line(`    restart program = "%s"`, restart)
	w.line("    if %s then restart", test)
	w.alert(test, "critical", "service"+args)

	exhausted := fmt.Sprintf("    if %d restarts within %d cycles then", p.Limit.Attempts, p.Limit.WithinCycles)
	w.line("%s unmonitor", exhausted)
	w.line(`%s exec "%s notify --level critical --check restarts%s"`, exhausted, w.Keel, args)
}

var (
	diskFilesystem = regexp.MustCompile(`^(ext[234]|xfs|btrfs|zfs|f2fs|jfs|reiserfs|bcachefs|nilfs2|vfat|exfat|ntfs3?|fuseblk)$`)
	runtimeMount   = regexp.MustCompile(`^/(proc|sys|dev|run)(/|$)`)
	plainPath      = regexp.MustCompile(`^/[\w.+=~/-]*$`)
)

// Mounts returns the sorted mount points to monitor, given the content of /proc/self/mountinfo. These are "/" and one
// mount point for each other local disk file system. A mount point with special characters in its path is skipped with
// a warning.
func Mounts(mountinfo string) (mounts, warnings []string) {
	mounts = []string{"/"}
	devices := map[string]bool{}
	for line := range strings.Lines(mountinfo) {
		mount, filesystem, _ := strings.Cut(line, " - ")
		fields := strings.Fields(mount)
		kind := conf.FirstWord(filesystem)

		if len(fields) < 5 {
			continue
		}

		device := fields[2]
		root := fields[3]
		point := fields[4]

		isDisk := diskFilesystem.MatchString(kind) && !runtimeMount.MatchString(point)
		isBindMount := root != "/" && kind != "btrfs"

		switch {
		case slices.Contains(mounts, point): // already listed, so only mark the device as seen
		case devices[device] || !isDisk || isBindMount:
			continue
		case !plainPath.MatchString(point):
			warnings = append(warnings, point+" is not monitored: the path contains characters that Monit cannot "+
				"pass to the alert command")
			continue
		default:
			mounts = append(mounts, point)
		}

		devices[device] = true
	}

	slices.Sort(mounts)
	return mounts, warnings
}
