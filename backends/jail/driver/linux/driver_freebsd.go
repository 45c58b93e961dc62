package linux

import (
	"context"
	"errors"
	"net/netip"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

var errNotLinux = errors.New("the linux driver needs Linux: use --driver freebsd")

// New fails on FreeBSD.
func New(Options) (driver.Driver, error) { return driver.Driver{}, errNotLinux }

// Prerequisites returns a single check, which reports that this host does not run Linux.
func Prerequisites(string, netip.Prefix, []string) []driver.Prerequisite {
	return []driver.Prerequisite{{
		Name:  "Linux",
		Check: func(context.Context) (string, error) { return errNotLinux.Error(), nil },
	}}
}

// Blockage returns "" on FreeBSD.
func Blockage(context.Context) string { return "" }

// DescribeHost fails on FreeBSD.
func DescribeHost(context.Context) (clusterapi.NodeInfo, error) {
	return clusterapi.NodeInfo{}, errNotLinux
}

// RunTestJail fails on FreeBSD.
func RunTestJail(context.Context, string, string) error { return errors.ErrUnsupported }
