package wireguard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

const program = "wireguard-go"

// Check returns an error with a remedy if this host cannot run WireGuard.
func Check(ctx context.Context) error {
	// Looking up the netlink family makes the kernel load the module.
	if _, err := netlink.GenlFamilyGet(unix.WG_GENL_NAME); err == nil {
		return nil
	}

	_, err := command.Exec{}.Run(ctx, command.Cmd{Argv: []string{program, "--version"}, Query: true})
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("the kernel does not support WireGuard: install the package " + program)
	}
	if err != nil {
		return err
	}

	if _, err := os.Stat("/dev/net/tun"); err != nil {
		return fmt.Errorf("%s needs a TUN device: %w: run modprobe tun, or ask your hosting provider for a TUN device",
			program, err)
	}

	return nil
}

// Link returns the WireGuard interface, or nil if there is none.
func Link() (netlink.Link, error) {
	link, err := netlink.LinkByName(driver.TunnelInterface)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	if kind := link.Type(); kind != "wireguard" && kind != "tuntap" {
		return nil, fmt.Errorf("interface %s is a %s: rename it, because Keel needs this name for its "+
			"WireGuard interface", driver.TunnelInterface, kind)
	}

	return link, nil
}

// Remove deletes the interface, if there is one. wireguard-go then exits.
func Remove() error {
	link, err := Link()
	if link == nil {
		return err
	}

	return netlink.LinkDel(link)
}

// EnsureLink creates the WireGuard interface if it is missing, sets its MTU, brings it up, and returns it.
func EnsureLink(ctx context.Context, mtu int) (netlink.Link, error) {
	link, err := Link()
	if link == nil && err == nil {
		link, err = create(ctx)
	}
	if err != nil {
		return nil, err
	}

	if link.Attrs().MTU != mtu {
		if err := netlink.LinkSetMTU(link, mtu); err != nil {
			return nil, err
		}
	}

	return link, netlink.LinkSetUp(link)
}

func create(ctx context.Context) (netlink.Link, error) {
	if err := Check(ctx); err != nil {
		return nil, err
	}

	attrs := netlink.NewLinkAttrs()
	attrs.Name = driver.TunnelInterface

	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, unix.EOPNOTSUPP) {
		// wireguard-go daemonizes once the interface and its control socket exist, so both are ready when Run returns.
		_, err = command.Exec{}.Run(ctx, command.Cmd{Argv: []string{"setsid", "-w", program, driver.TunnelInterface}, Daemons: true})
	}
	if err != nil {
		return nil, err
	}

	return netlink.LinkByName(driver.TunnelInterface)
}
