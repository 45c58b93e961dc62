package dnsconfig

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

func newJail(name, ip, bridge, domain string, aliases ...string) Jail {
	spec := &apijail.Spec{}
	spec.Network.Bridge = bridge
	spec.Network.Domain = domain
	spec.Network.Aliases = aliases

	return Jail{Name: name, Address: netip.MustParsePrefix(ip + "/24"), Spec: spec}
}

func TestWriteHosts_keepsOtherJailsFromTakingAName(t *testing.T) {
	dir := t.TempDir()
	jails := []Jail{
		newJail("shop-db", "10.0.0.2", "", "shop", "db", "LOCALHOST"),
		newJail("blog-db", "10.0.0.3", "", "blog", "db"),
		newJail("db", "10.0.0.4", "", ""),
		newJail("apart", "10.0.1.2", "other", "shop", "db"),
	}
	must.NoError(t, WriteHosts(dir, jails, true))

	for i, want := range map[int][]string{
		0: {"10.0.0.2 db", "10.0.0.2 shop-db", "10.0.0.3 blog-db"},
		1: {"10.0.0.2 shop-db", "10.0.0.3 blog-db", "10.0.0.3 db"},
		3: {"10.0.1.2 apart", "10.0.1.2 db"},
	} {
		data, err := os.ReadFile(jails[i].SharedHosts(dir))
		must.NoError(t, err)

		var got []string
		for line := range strings.Lines(string(data)) {
			got = append(got, strings.TrimSpace(line))
		}

		slices.Sort(got)

		if diff := cmp.Diff(slices.Concat(want, loopbackHosts()), got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", jails[i].Name, diff)
		}
	}
}

func TestWriteHosts_prunesOnlyIfAllJailsAreKnown(t *testing.T) {
	dir := t.TempDir()
	jail := newJail("web", "10.0.0.2", "", "")
	must.NoError(t, WriteHosts(dir, []Jail{jail}, true))

	for _, complete := range []bool{false, true} {
		must.NoError(t, WriteHosts(dir, nil, complete))

		if _, err := os.Stat(jail.SharedHosts(dir)); errors.Is(err, fs.ErrNotExist) != complete {
			t.Errorf("complete = %v: Stat = %v", complete, err)
		}
	}
}

func TestResolvConf_skipsMissingButNotUnreadableFiles(t *testing.T) {
	dir := t.TempDir()
	file := dir + "/resolv.conf"
	must.NoError(t, os.WriteFile(file, []byte("nameserver 127.0.0.53\nnameserver 192.0.2.1\n"), 0o600))

	if got, err := ResolvConf(nil, []string{dir + "/missing", file}); got != "nameserver 192.0.2.1\n" {
		t.Errorf("after a missing file: %q, %v", got, err)
	}

	if got, err := ResolvConf(nil, []string{dir, file}); err == nil {
		t.Errorf("after an unreadable file: %q, want an error", got)
	}
}

func TestResolvConf_behindLocalUnbound(t *testing.T) {
	const (
		root  = "forward-zone:\n\tname: .\n"
		first = "nameserver 192.0.2.1\nsearch example.com\n"
	)

	tests := []struct {
		name    string
		forward string
		want    string
	}{
		{"from local-unbound-setup", root + "\tforward-addr: 192.0.2.1\n", first},
		{"from resolvconf", "forward-zone:\n\tname: \"lan\"\n\tforward-addr: 192.0.2.9\n" +
			"forward-zone:\n\tname: \".\"\n\tforward-addr: 192.0.2.1\n", first},
		{"comments", root + "# forward-addr: 192.0.2.9\nforward-addr: 192.0.2.1 # the router\n", first},
		{"another port", root + "forward-addr: 192.0.2.1@5353\n", ""},
		{"TLS", root + "forward-addr: 192.0.2.1\nforward-tls-upstream: yes\n", ""},
		{"it resolves by itself", "", ""},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			files := []string{dir + "/resolv.conf", dir + "/missing", dir + unboundForwardFile}

			must.NoError(t, os.MkdirAll(dir+"/var/unbound", 0o700))
			must.NoError(t, os.WriteFile(files[0], []byte("search example.com\nnameserver 127.0.0.1\n"), 0o600))
			must.NoError(t, os.WriteFile(files[2], []byte(tt.forward), 0o600))

			if got, err := ResolvConf(nil, files); got != tt.want || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, tt.want)
			}
		})
	}
}
