package netstate

import (
	"context"
	"errors"
	"testing"

	"github.com/tlspu/keel/core/command"
)

func TestCovers(t *testing.T) {
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, nil })

	var full, empty Snapshot
	if err := errors.Join(full.SaveFirewall(t.Context(), run), full.SaveNetwork(t.Context(), run)); err != nil {
		t.Fatal(err)
	}

	for want, scripts := range map[bool][]string{
		true: {
			"nft -f /etc/site.nft", "/usr/sbin/nft -c -f /a && nft -f /a\n", "iptables-restore </etc/rules.v4",
			"nft 'add table a; add chain a b'", "ip6tables -P INPUT DROP; ip -6 route del default",
		},
		false: {
			"", "nft -f /a; touch /done", "nft list ruleset >/etc/nftables.conf", `nft "$(rm /a)"`, "nft `rm /a`", "nftwrapper",
			"iptables-legacy -F", "ip link add a type dummy", "ip route add 10.0.0.0/8 dev docker0", "ssh other nft -f /a",
		},
	} {
		for _, script := range scripts {
			if full.Covers(script) != want || empty.Covers(script) {
				t.Errorf("%s: want %t, and false without a snapshot", script, want)
			}
		}
	}
}
