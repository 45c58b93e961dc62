package appliance

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// slow needs 5 s for each command.
type slow struct {
	appliancetest.Outputs
	result *atomic.Int32
}

func (s slow) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	s.result.Add(1)
	select {
	case <-time.After(5 * time.Second):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.Outputs.Run(ctx, c)
}

// TestTargets_slowCommands: sections wait concurrently, so the slowest decides. That is the
// database: it queries the server, and then for the sockets with its port.
func TestTargets_slowCommands(t *testing.T) {
	const key = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	root := appliancetest.Tree{
		"etc/hostname": "blog\n", "etc/hosts": "127.0.1.1 blog\n", "etc/nsswitch.conf": "hosts: files\n",
		"etc/network/interfaces": "auto eth0\niface eth0 inet6 dhcp\n", "usr/sbin/mariadbd": "",
		"etc/wireguard/wg0.conf": "[Interface]\nMTU = 1280\nAddress = 2001:db8::1/64\n[Peer]\nPublicKey = " + key + "\nAllowedIPs = 2001:db8::2/128\n",
	}.Write(t)
	run := slow{result: new(atomic.Int32), Outputs: appliancetest.Outputs{
		"hostname": "blog.example.org\n", "REPLICAS STATUS": "", "REPLICA HOSTS": "", "mysql.user": "", "VARIABLES": "Variable_name\tValue\nport\t3306\n", "ss": "LISTEN 0 80 [::]:3306 [::]:*\n",
	}}
	synctest.Test(t, func(t *testing.T) {
		all := targets(appliancetest.ParseSpec(t, "version: 1\n"), observe.Inspector{Root: root, Live: true, Run: run, Now: time.Now})
		begin := time.Now()
		drift.CheckAll(t.Context(), all, len(all))
		if took, result := time.Since(begin), run.result.Load(); took != 10*time.Second || result < 7 {
			t.Errorf("%d commands took %v", result, took)
		}
	})
}
