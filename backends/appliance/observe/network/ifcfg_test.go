package network

import (
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadInterfaces_ifcfgIsUnknown(t *testing.T) {
	root := appliancetest.Tree{
		"etc/sysconfig/network":                      "NETWORKING=yes\n",
		"etc/sysconfig/network-scripts/ifcfg-lo":     "DEVICE=lo\n",
		"etc/sysconfig/network-scripts/ifcfg-uplink": "DEVICE=eth0\nBOOTPROTO=dhcp\n",
	}.Write(t)

	got := ReadInterfaces(t.Context(), appliancetest.HostAt(t, root, nil))
	if len(got) != 1 || got[0].Path.String() != "network.interfaces.eth0" {
		t.Fatalf("got %+v", got)
	}

	if unknown, _ := got[0].Value.(drift.Unknown); unknown.Kind != drift.Unsupported {
		t.Errorf("got %+v", got[0].Value)
	}
}
