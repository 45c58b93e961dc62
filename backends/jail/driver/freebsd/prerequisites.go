package freebsd

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

// Programs of the base system that only preflight runs.
const (
	kldstatPath = "/sbin/kldstat"
	sysctlPath  = "/sbin/sysctl"
	sysrcPath   = "/usr/sbin/sysrc"
)

// supportedRelease is the only major release of FreeBSD on which the driver has been run. The pfctl of FreeBSD 14 seems
// to lack the option -k key.
const supportedRelease = 15

// Prerequisites returns the checks for a host, in the order in which an operator sets it up.
func Prerequisites(o Options) []driver.Prerequisite {
	s := &system{Options: o}
	return []driver.Prerequisite{
		{Name: "FreeBSD release", Check: s.release},
		{Name: "security patches", Check: s.patchLevel},
		{Name: "programs", Check: s.programs},
		{
			Name:  "network stacks for jails",
			Check: s.isSet("kern.features.vimage", "boot the kernel GENERIC, or build one with options VIMAGE"),
		},
		{Name: "module if_bridge", Check: s.module("if_bridge")},
		{Name: "module if_epair", Check: s.module("if_epair")},
		{
			Name:  "resource limits in the kernel",
			Check: s.isSet("kern.features.rctl", "boot the kernel GENERIC, or build one with options RACCT and RCTL"),
		},
		{
			Name:  "resource limits enabled",
			Check: s.isSet("kern.racct.enable", enableLimits),
		},
		{Name: "device rules for jails", Check: s.deviceRules},
		{Name: "pool", Check: s.pool},
		{Name: "dataset", Check: s.dataset},
		{Name: "forwarding", Check: s.forwarding},
		{Name: "firewall", Check: firewall{s}.remedy},
		{Name: "published ports from the host", Check: s.loopback, Optional: true},
	}
}

// sysctl returns the value of a kernel variable, or "" if the kernel has no such variable.
func (s *system) sysctl(ctx context.Context, name string) (string, error) {
	out, err := s.query(ctx, sysctlPath, "-n", name)
	return strings.TrimSpace(out), unless(err, "unknown oid")
}

func (s *system) isSet(name, do string) driver.Check {
	return func(ctx context.Context) (string, error) {
		value, err := s.sysctl(ctx, name)
		if err != nil || value == "1" {
			return "", err
		}

		return do, nil
	}
}

func (s *system) release(ctx context.Context) (string, error) {
	value, err := s.sysctl(ctx, "kern.osreldate")
	if err != nil {
		return "", err
	}

	date, err := strconv.Atoi(value)
	if err != nil {
		return "", fmt.Errorf("kern.osreldate: %w", err)
	}

	if is := date / 100_000; is != supportedRelease {
		return fmt.Sprintf("install FreeBSD %d: this is FreeBSD %d, and Keel may misread its commands",
			supportedRelease, is), nil
	}

	return "", nil
}

// patchLevel checks that the running kernel is at least 15.1-RELEASE-p4. On an older kernel, two jails that share a
// volume can pass directories to each other, and so reach the host's files (FreeBSD-SA-26:04 and SA-26:66).
func (s *system) patchLevel(ctx context.Context) (string, error) {
	const (
		fixedMinor = 1
		fixedPatch = 4
	)

	kernel, err := s.sysctl(ctx, "kern.osrelease")
	if err != nil {
		return "", err
	}

	// Only a release has a patch level, which is left out if it is 0.
	f := regexp.MustCompile(`^(\d+)\.(\d+)-(\w+)(?:-p(\d+))?`).FindStringSubmatch(kernel)
	if f == nil {
		return "", fmt.Errorf("kern.osrelease is %q", kernel)
	}

	major, _ := strconv.Atoi(f[1])
	minor, _ := strconv.Atoi(f[2])
	patch, _ := strconv.Atoi(f[4])

	switch {
	case major != supportedRelease: // the check "FreeBSD release" reports that
		return "", nil
	case minor > fixedMinor, minor == fixedMinor && patch >= fixedPatch:
		return "", nil
	case f[3] == "STABLE":
		return "", fmt.Errorf("%s has no patch level: make sure that the kernel has the fix for FreeBSD-SA-26:66", kernel)
	default:
		return fmt.Sprintf("on %s, jails that share a volume can reach the host's files: update to %d.%d-RELEASE-p%d or later "+
			"with freebsd-update or pkg upgrade, and reboot", kernel, supportedRelease, fixedMinor, fixedPatch), nil
	}
}

// programs checks that the programs that the driver runs are installed. A host whose base system was installed from
// packages may lack some.
func (s *system) programs(context.Context) (string, error) {
	view, err := host.OpenView(s.Root)
	if err != nil {
		return "", err
	}
	defer view.Close() //nolint:errcheck // nothing was written

	var absent []string

	paths := []string{
		arpPath, daemonPath, ifconfigPath, jailPath, jlsPath, killPath, mountPath, pfctlPath, pkillPath, psPath,
		rctlPath, routePath, sysrcPath, umountPath, zfsPath,
	}
	for _, path := range paths {
		_, err := view.Stat(path)
		if host.IsMissing(err) {
			absent = append(absent, path)
		} else if err != nil {
			return "", err
		}
	}

	if len(absent) == 0 {
		return "", nil
	}

	return "run pkg install FreeBSD-set-base, which has " + strings.Join(absent, ", "), nil
}

func (s *system) module(name string) driver.Check {
	return func(ctx context.Context) (string, error) {
		_, err := s.query(ctx, kldstatPath, "-m", name)
		if failed(err, "can't find module") {
			return fmt.Sprintf(`add %s_load="YES" to /boot/loader.conf, and run kldload %[1]s`, name), nil
		}

		return "", err
	}
}

// deviceRules checks that the devfs ruleset for jails is loaded. With an empty ruleset, jails would see the disks of
// the host.
func (s *system) deviceRules(ctx context.Context) (string, error) {
	out, err := s.query(ctx, devfsPath, "rule", "-s", apijail.DefaultDevfsRuleset, "show")
	if err != nil || regexp.MustCompile(`(?m)^\d+ include 1$`).MatchString(out) {
		return "", err
	}

	return "run sysrc devfs_load_rulesets=YES && service devfs restart", nil
}

func (s *system) pool(ctx context.Context) (string, error) {
	_, err := s.query(ctx, zfsPath, "get", "-Hp", "-o", "value", "type", s.Pool)
	if failed(err, noDataset) {
		return fmt.Sprintf("run zpool import %s, or name another pool with --pool", s.Pool), nil
	}

	return "", err
}

// dataset checks POOL/keel, the parent of all of Keel's datasets. It must be mounted at /POOL/keel. This often needs an
// explicit mountpoint, because many pools have mountpoint=none and their datasets inherit that.
func (s *system) dataset(ctx context.Context) (string, error) {
	name := s.Pool + "/keel"
	out, err := s.query(ctx, zfsPath, "get", "-Hp", "-o", "value", "mountpoint,mounted,exec", name)
	if failed(err, noDataset) {
		return "run " + createTop(name), nil
	}
	if err != nil {
		return "", err
	}

	mountpoint, rest, _ := strings.Cut(strings.TrimSpace(out), "\n")
	mounted, exec, _ := strings.Cut(rest, "\n")

	switch {
	case mountpoint != "/"+name:
		return mountpointRemedy(name, mountpoint), nil
	case mounted != "yes":
		return "run zfs mount " + name, nil
	case exec == "off":
		return "with exec=off, jails cannot run programs: run zfs set exec=on " + name, nil
	}

	return "", nil
}

// mountpointRemedy tells the operator how to move a dataset's mountpoint to /DATASET. If the pool has an altroot, ZFS
// puts that in front of every mountpoint, and setting the mountpoint does not help.
func mountpointRemedy(dataset, mountpoint string) string {
	remedy := fmt.Sprintf("run zfs set mountpoint=/%s %[1]s", dataset)

	if altroot, found := strings.CutSuffix(mountpoint, "/"+dataset); found {
		return fmt.Sprintf("if the pool was imported with -R %s, export it and import it without -R; otherwise %s", altroot, remedy)
	}

	return remedy
}

// loopback checks that pf does not skip lo0, because the host could then not reach its own published ports. Jails and
// other machines reach those ports either way.
func (s *system) loopback(ctx context.Context) (string, error) {
	rules, _ := firewall{s}.ruleset(ctx) // the check "firewall" reports the error
	if rules == nil {
		return "published ports need the firewall: fix the firewall check first", nil
	}

	if regexp.MustCompile(`(?m)^lo0? \(skip\)`).MatchString(rules.Interfaces) {
		return "pf skips lo0: in /etc/pf.conf, replace 'set skip' for lo0 with the filter rule 'pass on lo0', " +
			"and run service pf reload", nil
	}

	return "", nil
}

// createTop returns the command that creates the parent of all of Keel's datasets.
func createTop(name string) string {
	return fmt.Sprintf("zfs create -o mountpoint=/%s %[1]s", name)
}

func newImage(image, _ string) string {
	return "run keel image import " + image + " base.txz"
}

// forwarding checks that IP forwarding is enabled, both now and after the next boot.
func (s *system) forwarding(ctx context.Context) (string, error) {
	now, err := s.sysctl(ctx, "net.inet.ip.forwarding")
	if err != nil {
		return "", err
	}

	boot, err := s.query(ctx, sysrcPath, "-n", "gateway_enable")
	if err != nil {
		return "", err
	}

	enabledAtBoot := regexp.MustCompile(`^(?i:yes|true|on|1)\s*$`).MatchString(boot)
	if now == "1" && enabledAtBoot {
		return "", nil
	}

	return "run sysrc gateway_enable=YES && sysctl net.inet.ip.forwarding=1", nil
}

// recipe is the path of the NodeConfig that prepares a host for jails. Keel's FreeBSD package installs it.
const recipe = "/usr/local/share/examples/keel/jail-host.yaml"

// enableLimits is the message that tells an operator how to turn on the FreeBSD kernel's resource
// accounting, without which jails cannot have CPU or memory limits.
const enableLimits = "only the boot loader can set kern.racct.enable=1: apply " + recipe + " if you have not done so " +
	"yet, and reboot"
