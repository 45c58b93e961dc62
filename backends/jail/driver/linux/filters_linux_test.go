package linux

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestOnBridge_reportsMissingFilters(t *testing.T) {
	loopback := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}

	got := onBridge(driver.Link{Address: netip.MustParsePrefix("10.0.0.2/24")}, loopback, loopback)
	if got.Fault+got.Unknown == "" {
		t.Error("a link without filters counts as intact")
	}
}
