package netstate

import (
	"context"
	"errors"
	"strings"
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
			"nft 'add table a; add chain a b'", "ip rule add prohibit", "ip6tables -P INPUT DROP; ip -6 route del default",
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

func TestLayers_leaveOutWhatOtherProgramsKeepInOrder(t *testing.T) {
	tables, _ := parseNFTables("table inet firewalld {\n}\ntable inet site {\n}\n")
	routes, _ := parseRoutes("10.0.0.1 dev cali1\ndefault via 192.0.2.1 dev eth0\n")

	if len(tables) != 1 || len(routes) != 1 {
		t.Errorf("got %v and %v", tables, routes)
	}
}

func TestAround_deletesNothingOfALayerThatWasUnreadable(t *testing.T) {
	output := map[string]string{"nft": "table inet site {\n}\n", "ip": "default dev eth0\n"}

	run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		if !c.Query {
			t.Errorf("ran %s with %s", c, c.Stdin)
		}

		return []byte(output[c.Argv[0]]), nil
	})

	if err := new(Snapshot).Around(t.Context(), run, func() {}); err != nil {
		t.Error(err)
	}
}

func TestAround_emptiesALayerThatWasEmpty(t *testing.T) {
	for hadIP, links := range map[bool]string{true: `[{"ifname":"lo","flags":["UP"]}]`, false: ""} {
		output := map[string]string{"ip -json link": links}
		written := ""

		run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			written += string(c.Stdin)
			return []byte(output[strings.Join(c.Argv, " ")]), nil
		})

		var s Snapshot
		if err := s.SaveNetwork(t.Context(), run); err != nil {
			t.Fatal(err)
		}

		output["ip -6 -oneline route show table all"] = "default dev eth0\n"

		if err := s.Around(t.Context(), run, func() {}); err != nil || (written == "route delete default dev eth0\n") != hadIP {
			t.Errorf("with ip installed before the change: %t; got %q, %v", hadIP, written, err)
		}
	}
}

func TestRestoreNetwork_skipsAnUnreadLayerOnAHostWithIP(t *testing.T) {
	run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		if strings.Join(c.Argv, " ") == "ip -json link" {
			return []byte(`[{"ifname":"lo","flags":["UP"]}]`), nil
		}

		return nil, errors.New("unreadable")
	})

	var s Snapshot
	if err := s.SaveNetwork(t.Context(), run); err == nil {
		t.Fatal("all layers were read")
	}

	if err := s.restoreNetwork(t.Context(), run); err != nil {
		t.Errorf("tried to restore an unread layer: %v", err)
	}
}
