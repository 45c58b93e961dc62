package firewall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

var (
	deviceName   = regexp.MustCompile(`^[\w.-]+$`)
	trailingPort = regexp.MustCompile(`^(?:\[.*\]:|[^:]*:)?([0-9]+)$`)
)

const sysfs = "/sys/class/net/"

// GuestBridges returns the bridges that connect only local containers and virtual machines:
// those without a default route whose ports are all veth or tap devices.
func GuestBridges(h observe.Host) (bridges []string, problem *drift.Unknown) {
	if !h.Live {
		return nil, nil
	}

	dirs, problem := h.GlobExisting(sysfs + "*/bridge")
	if len(dirs) == 0 {
		return nil, problem
	}

	uplinks, problem := defaultRouteDevices(h)
	if problem != nil {
		return nil, problem
	}

	for _, dir := range dirs {
		name := path.Base(path.Dir(dir))
		ports, problem := h.List(sysfs + name + "/brif")
		if problem != nil {
			return nil, problem
		}

		external := slices.ContainsFunc(ports, func(port string) bool { return mayLeadOutside(h, port) })
		if deviceName.MatchString(name) && !uplinks[name] && !external {
			bridges = append(bridges, name)
		}
	}

	return bridges, nil
}

// defaultRouteDevices returns the interfaces that have a default route of either family.
func defaultRouteDevices(h observe.Host) (map[string]bool, *drift.Unknown) {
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
		routes := h.ReadFile(table.file)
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

// mayLeadOutside reports whether a bridge's port may be anything but a veth or tap device.
func mayLeadOutside(h observe.Host, port string) bool {
	if tap, _ := h.Exists(sysfs + port + "/tun_flags"); tap {
		return false
	}

	physical, _ := h.Exists(sysfs + port + "/device")
	uevent := h.ReadFile(sysfs + port + "/uevent")

	return physical || !uevent.OK() || strings.Contains(uevent.Text, "DEVTYPE=")
}

// CheckSSH returns an error unless every port that sshd uses, now or after a restart, is open.
func CheckSSH(ctx context.Context, h observe.Host, open []int) error {
	addresses, err := sshAddresses(ctx, h)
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
				"the ruleset would close SSH port %d: declare it with expose: public in a manifest, or move sshd to an open port",
				port)
		}
	}

	return nil
}

// sshAddresses returns the configured and the active listeners, as PORT or ADDRESS:PORT.
func sshAddresses(ctx context.Context, h observe.Host) ([]string, error) {
	config, err := accounts.LoadSSHDConfig(h.Files)
	if err != nil {
		return nil, err
	}

	addresses := configuredSSHAddresses(config)
	if !h.Live {
		return addresses, nil
	}

	sockets := h.Query(ctx, "ss", "-lntpH")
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

	if !h.Booted() {
		return addresses, nil
	}

	activated, err := command.Systemd(h.Run).Listeners(ctx, "ssh.socket")
	return append(addresses, activated...), err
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

	ports := config.Values("Port")
	if ports == nil {
		ports = []string{"22"}
	}
	if usesPort || addresses == nil {
		addresses = append(addresses, ports...)
	}

	return addresses
}
