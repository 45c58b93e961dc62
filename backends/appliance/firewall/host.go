package firewall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

var (
	bridgeRule = regexp.MustCompile(`iifname "([\w.-]+)" udp dport \{ 53, 67, 547 \} accept`)
	// dockerBridge matches the names of Docker's bridges. They need no rule, because their containers use neither the
	// DNS nor the DHCP server of the host.
	dockerBridge = regexp.MustCompile(`^(docker[0-9]+|docker_gwbridge|br-[0-9a-f]{12})$`)
	deviceName   = regexp.MustCompile(`^[\w.-]+$`)
	// disablingSetting matches the systemd settings that can prevent a unit from loading the ruleset.
	disablingSetting = regexp.MustCompile(`(?m)^\s*(Condition|Assert|Exec|PrivateNetwork|User\s*=)`)
	trailingPort     = regexp.MustCompile(`^(?:\[.*\]:|[^:]*:)?([0-9]+)$`)
)

const sysfs = "/sys/class/net/"

// Desired returns the firewall rules that the host should have for insp.Spec. They include rules
// that let containers and virtual machines on local bridges use the host's DNS and DHCP servers.
func Desired(insp observe.Inspector, s *manifest.Selection) (r Ruleset, warnings []string, problem *drift.Unknown) {
	// Bridges are created and deleted as their guests start and stop, which should not be reported
	// as drift. So if the installed ruleset is otherwise correct, keep its list of bridges, even
	// those that no longer exist. A new bridge alone changes the ruleset only if the host runs a
	// DNS or DHCP server that the guests may need.
	current, problem := guestBridges(insp)
	if problem != nil {
		return nil, nil, problem
	}

	text := insp.ReadFile(File).Text

	var kept []string
	for _, match := range bridgeRule.FindAllStringSubmatch(text, -1) {
		if exists, _ := insp.Exists(sysfs + match[1]); !exists || slices.Contains(current, match[1]) {
			kept = append(kept, match[1])
		}
	}

	hasNew := slices.ContainsFunc(current, func(name string) bool { return !slices.Contains(kept, name) })
	needsRule := hasNew && servesGuests(insp)

	r, warnings = Render(insp.Spec, s, kept)
	if r.Script() == text && !needsRule {
		return r, warnings, nil
	}

	bridges := slices.Compact(slices.Sorted(slices.Values(append(kept, current...))))
	r, warnings = Render(insp.Spec, s, bridges)

	return r, warnings, nil
}

// UnitOverride returns the path of a systemd drop-in that may prevent keel-firewall.service from loading the ruleset,
// or "" if there is none. See systemd.unit(5) for the directories that are searched.
//
// Any drop-in in the unit's own directory is an override. Distributions put harmless settings in shared directories
// such as service.d, so a drop-in there is an override only if it matches disablingSetting.
func UnitOverride(insp observe.Inspector) (string, *drift.Unknown) {
	own := path.Base(UnitFile) + ".d"

	for _, base := range []string{"/etc", "/usr/local/lib", "/usr/lib"} {
		for _, dir := range []string{own, "keel-.service.d", "service.d"} {
			files, problem := insp.Glob(path.Join(base, "systemd/system", dir, "*.conf"))
			if problem != nil {
				return "", problem
			}

			for _, name := range files {
				file := insp.ReadFile(name)

				switch {
				case dir == own, disablingSetting.MatchString(file.Text):
					return name, nil
				case file.Failed() && insp.ResolveLinks(name) != "/dev/null":
					return "", file.Problem
				}
			}
		}
	}

	return "", nil
}

// servesGuests reports whether a DNS or DHCP server listens on an IPv4 address other than loopback.
func servesGuests(insp observe.Inspector) bool {
	for _, line := range conf.Lines(insp.ReadFile("/proc/net/udp").Text) {
		columns := conf.Words(line)
		if len(columns) < 2 {
			continue
		}

		// Both parts are hexadecimal, and the address is in host byte order. On a little-endian machine, 127.0.0.1:53
		// appears as 0100007F:0035.
		address, port, _ := strings.Cut(columns[1], ":")
		isDNSOrDHCP := port == "0035" || port == "0043"

		if isDNSOrDHCP && !strings.HasSuffix(address, "7F") {
			return true
		}
	}

	return false
}

// guestBridges returns the bridges that connect only local containers and virtual machines. Such a bridge has no
// default route, and all its ports are veth or tap devices. Docker's bridges are omitted.
func guestBridges(insp observe.Inspector) (bridges []string, problem *drift.Unknown) {
	if !insp.Live {
		return nil, nil
	}

	dirs, problem := insp.GlobExisting(sysfs + "*/bridge")
	if len(dirs) == 0 {
		return nil, problem
	}

	uplinks, problem := defaultRouteDevices(insp)
	if problem != nil {
		return nil, problem
	}

	for _, dir := range dirs {
		name := path.Base(path.Dir(dir))
		ports, problem := insp.List(sysfs + name + "/brif")
		if problem != nil {
			return nil, problem
		}

		external := slices.ContainsFunc(ports, func(port string) bool { return mayLeadOutside(insp, port) })
		isLocal := !uplinks[name] && !external

		if isLocal && deviceName.MatchString(name) && !dockerBridge.MatchString(name) {
			bridges = append(bridges, name)
		}
	}

	return bridges, nil
}

// defaultRouteDevices returns the interfaces that have a default route of either family.
func defaultRouteDevices(insp observe.Inspector) (map[string]bool, *drift.Unknown) {
	tables := []struct {
		file         string
		deviceColumn int
		maskColumn   int
	}{
		{"/proc/net/route", 0, 7},
		{"/proc/net/ipv6_route", 9, 1},
	}

	devices := map[string]bool{}
	for _, table := range tables {
		routes := insp.ReadFile(table.file)
		if routes.Failed() {
			return nil, routes.Problem
		}

		for _, line := range conf.Lines(routes.Text) {
			columns := conf.Words(line)
			if len(columns) > 9 && strings.Trim(columns[table.maskColumn], "0") == "" {
				devices[columns[table.deviceColumn]] = true
			}
		}
	}

	return devices, nil
}

// mayLeadOutside reports whether a bridge's port may connect to other machines. It returns false only for a veth or tap
// device.
func mayLeadOutside(insp observe.Inspector, port string) bool {
	if tap, _ := insp.Exists(sysfs + port + "/tun_flags"); tap {
		return false
	}

	physical, _ := insp.Exists(sysfs + port + "/device")
	uevent := insp.ReadFile(sysfs + port + "/uevent")

	return physical || !uevent.OK() || strings.Contains(uevent.Text, "DEVTYPE=")
}

// CheckSSH returns an error unless the list of open ports contains every TCP port on which the SSH server listens now,
// or will listen after a restart. Listeners on a loopback address are ignored. It also returns an error if the ports
// cannot be determined.
func CheckSSH(ctx context.Context, insp observe.Inspector, open []int) error {
	addresses, err := sshAddresses(ctx, insp)
	if err != nil {
		return fmt.Errorf("cannot determine the SSH port: %w", err)
	}

	for _, address := range addresses {
		m := trailingPort.FindStringSubmatch(address)
		if m == nil {
			return fmt.Errorf("cannot determine the SSH port from %q", address)
		}

		loopback := strings.HasPrefix(address, "127.") || strings.HasPrefix(address, "[::1]")
		if port, _ := strconv.Atoi(m[1]); !loopback && !slices.Contains(open, port) {
			return fmt.Errorf(
				"the ruleset would close SSH port %d: declare the port with expose: public in a manifest, "+
					"or move sshd to an open port",
				port)
		}
	}

	return nil
}

// sshAddresses returns the addresses on which an SSH server is configured to listen or is listening now, each as PORT
// or ADDRESS:PORT.
func sshAddresses(ctx context.Context, insp observe.Inspector) ([]string, error) {
	config, err := accounts.LoadSSHDConfig(insp.Files)
	if err != nil {
		return nil, err
	}

	addresses := configuredSSHAddresses(config)
	if !insp.Live {
		return addresses, nil
	}

	sockets := insp.Query(ctx, "ss", "-lntpH")
	if !sockets.OK() {
		return nil, errors.New(sockets.Problem.Reason)
	}

	for _, line := range conf.Lines(sockets.Text) {
		columns := conf.Words(line)
		if len(columns) <= 5 {
			continue
		}

		local := columns[3]
		process := columns[5]
		if strings.Contains(process, `"sshd"`) || strings.Contains(process, `"dropbear"`) {
			addresses = append(addresses, local)
		}
	}

	if !insp.Booted() {
		return addresses, nil
	}

	activated, err := activatedSSHAddresses(ctx, insp)
	return append(addresses, activated...), err
}

// activatedSSHAddresses returns the addresses on which systemd listens for a socket-activated SSH server.
func activatedSSHAddresses(ctx context.Context, insp observe.Inspector) (addresses []string, err error) {
	custom, problem := insp.Glob("/etc/systemd/system/*ssh*.socket")
	if problem != nil {
		return nil, errors.New(problem.Reason)
	}

	for _, unit := range append(custom, "ssh.socket", "sshd.socket", "dropbear.socket") {
		listeners, err := command.Systemd(insp.Run).Listeners(ctx, path.Base(unit))
		if err != nil {
			return nil, err
		}

		addresses = append(addresses, slices.DeleteFunc(listeners, path.IsAbs)...) // without Unix sockets
	}

	return addresses, nil
}

// configuredSSHAddresses returns where sshd listens after a restart.
func configuredSSHAddresses(config accounts.SSHDConfig) (addresses []string) {
	usesPort := false
	for _, address := range config.Values("ListenAddress") {
		_, _, err := net.SplitHostPort(address)
		if err == nil || address == "" {
			addresses = append(addresses, address)
		} else {
			usesPort = true
		}
	}

	if usesPort || addresses == nil {
		addresses = append(addresses, config.Ports()...)
	}

	return addresses
}
