package linux

import (
	"fmt"
	"os"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
)

func TestLocalServer_followsThePolicy(t *testing.T) {
	dir := t.TempDir()

	const saved = `{"formatVersion": 1, "config": {"bridges": ["keel0"], "policy": {"jails": {
		"db": {"address": "10.0.0.2/24", "access": {"networks": ["a"], "internalNetworks": ["a"]}}}}}}`

	if err := os.WriteFile(dir+"/firewall.json", []byte(saved), 0o600); err != nil {
		t.Fatal(err)
	}

	local := localServer{
		system:    &system{Options: Options{RunDir: dir}, firewall: firewall.New(dir)},
		resolvers: map[string]driver.JailResolver{"db": {Resolver: driver.Resolver{Jail: "db"}}, "web": {Resolver: driver.Resolver{Jail: "web"}}},
	}

	got, err := local.wanted()
	if err != nil || got.Firewall != dir || !got.Resolvers[0].Internal || got.Resolvers[1].Internal {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestCheckPort_refusesAVirtualIP(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/firewall.json", []byte(`{"formatVersion": 1, "config": {"services": "127.0.0.0/8"}}`), 0o600); err != nil {
		t.Fatal(err)
	}

	local := localServer{system: &system{firewall: firewall.New(dir)}}
	if err := local.checkPort(apijail.Port{HostIP: "127.0.0.1"}); !strings.Contains(fmt.Sprint(err), "reserved") {
		t.Errorf("got %v", err)
	}
}

func TestUsers_refuseANamespaceThatTheProbeHasNotProven(t *testing.T) {
	u := users{&system{Options: Options{DataDir: "/proc"}}}

	if err := u.check(t.Context(), driver.Sandbox{UserNamespace: true}); !strings.Contains(fmt.Sprint(err), "hostUsers") {
		t.Errorf("got %v", err)
	}
}
