package freebsd

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// A shape is an output of a FreeBSD command, and what the driver reads from it.
type shape[T any] struct {
	name, out string
	want      T
	wantErr   string
}

func parses[T any](t *testing.T, parse func(string) (T, error), shapes []shape[T]) {
	t.Helper()
	for _, tt := range shapes {
		t.Run(tt.name, func(t *testing.T) {
			got, err := parse(tt.out)
			if tt.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
					t.Errorf("got %v, %v, want the error %q", got, err, tt.wantErr)
				}
				return
			}
			if diff := cmp.Diff(tt.want, got, cmp.AllowUnexported(jailInfo{}, process{}), cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestParseJails(t *testing.T) {
	active := func(out string) (map[string]jailInfo, error) {
		jails, _, err := parseJails(out)
		return jails, err
	}
	parses(t, active, []shape[map[string]jailInfo]{
		{name: "version 2", out: `{"__version": "2", "jail-information": {"jail": [{"jid":2,"hostname":"web01","path":"/usr/local/jails/web01/root","name":"web01","state":"ACTIVE","cpusetid":5, "ipv4_addrs": ["192.0.2.98"], "ipv6_addrs": []}, {"jid":105,"hostname":"","path":"/zroot/jails/83","name":"83","state":"ACTIVE","cpusetid":7, "ipv4_addrs": ["192.0.2.112","192.0.2.113"], "ipv6_addrs": ["2001:db8:20::532"]}]}
}
`, want: map[string]jailInfo{"web01": {2, "/usr/local/jails/web01/root"}, "83": {105, "/zroot/jails/83"}}},
		{name: "an ID that is a string", out: `{"__version": "2", "jail-information": {"jail": [{"jid":"1","name":"db01","host.hostname":"db01", "ip4.addr": [],"path":"/j/db01"}]}}`,
			want: map[string]jailInfo{"db01": {1, "/j/db01"}}},
		{name: "version 1", out: `{"__version": "1", "jail-information": {"jail": [{"jid":1,"hostname":"irc","path":"/usr/jails/irc","name":"irc","state":"ACTIVE","cpusetid":2, "ipv4_addrs": ["192.0.2.2","2001:db8:d0::3a4d:c002"]}]}
}`, want: map[string]jailInfo{"irc": {1, "/usr/jails/irc"}}},
		{name: "none", out: `{"__version":"2","jail-information":{"jail":[]}}`, want: map[string]jailInfo{}},
		{name: "none, and no list", out: `{"jail-information": {}}`, want: map[string]jailInfo{}},
		{name: "none, and no output", out: "\n", want: map[string]jailInfo{}},
		{name: "a dying one with the name of a new one", out: `{"jail-information": {"jail": [{"jid":8,"path":"/new","name":"web","dying":"false"}, {"jid":7,"path":"/old","name":"web","dying":"true"}]}}`,
			want: map[string]jailInfo{"web": {8, "/new"}}},
		{name: "no name", out: `{"jail-information": {"jail": [{"jid":8,"path":"/new"}]}}`, wantErr: `the ID "8" and the name ""`},
		{name: "the ID of the host", out: `{"jail-information": {"jail": [{"jid":0,"path":"/new","name":"a"}]}}`, wantErr: `the ID "0" and the name "a"`},
		{name: "text", out: "   JID  IP Address      Hostname                      Path\n", wantErr: "read the JSON of jls"},
		{name: "other JSON", out: "{}", wantErr: "no jail-information"},
	})
}

func TestParseProcesses(t *testing.T) {
	parses(t, parseProcesses, []shape[map[int]process]{
		{name: "host, jail, zombie", out: "    1  0 ILs\n 4711  3 SCJ\n  812  3 Z\n\n", want: map[int]process{1: {}, 4711: {jail: 3}, 812: {jail: 3, zombie: true}}},
		{name: "a header", out: "  PID JID STAT\n", wantErr: `ps prints "  PID JID STAT\n"`},
		{name: "no state", out: "1 0\n", wantErr: "not ID, jail and state"},
		{name: "no jail", out: "1 - S\n", wantErr: "ps prints"},
	})
}

func TestParseProperties(t *testing.T) {
	parses(t, parseProperties, []shape[map[string]properties]{
		{name: "a name with a space", out: "db 0\tquota\t1024\ndb 0\torigin\t-\n", want: map[string]properties{"db 0": {"quota": "1024"}}},
		{name: "spaces for tabs", out: "a  quota  0\n", wantErr: "not name, property and value"},
	})
}

func TestParseMounts(t *testing.T) {
	list := func(out string) (list []storage.Mount, err error) {
		table, err := parseMounts(out)
		for _, one := range table {
			list = append(list, one.Mount)
		}

		return list, err
	}

	parses(t, list, []shape[[]storage.Mount]{
		{name: "any number of tabs", out: "zroot/ROOT/default\t/\t\t\tzfs\trw,noatime,nfsv4acls \t0 0\ndevfs\t\t\t/dev\t\t\tdevfs\trw\t\t0 0\n/zroot/keel/volumes/data\t/zroot/keel/jails/web-0/data\tnullfs\trw\t0 0\n",
			want: []storage.Mount{{Source: "zroot/ROOT/default", Target: "/"}, {Source: "devfs", Target: "/dev"}, {Source: "/zroot/keel/volumes/data", Target: "/zroot/keel/jails/web-0/data"}}},
		{name: "a space after a long path", out: "/zroot/keel/volumes/data-of-web /zroot/keel/jails/web-0/data nullfs\trw\t\t0 0\n",
			want: []storage.Mount{{Source: "/zroot/keel/volumes/data-of-web", Target: "/zroot/keel/jails/web-0/data"}}},
		{name: "escaped spaces", out: `/a\040b /c\011d\ nullfs rw 0 0`, want: []storage.Mount{{Source: "/a b", Target: "/c\td\\"}}},
		{name: "unescaped spaces", out: "/a b\t/c  d nullfs\trw\t0 0\nmap -hosts\t/net\tautofs\trw\t0 0\n", want: []storage.Mount{{Source: "/a b", Target: "/c  d"}, {Source: "map -hosts", Target: "/net"}}},
		{name: "two on one target", out: "/a /t nullfs rw 0 0\n/b /t nullfs rw 0 0\n", want: []storage.Mount{{Source: "/a", Target: "/t"}, {Source: "/b", Target: "/t"}}},
		{name: "cut", out: "/a /t\n", wantErr: `mount -p prints "/a /t\n"`},
	})
}

func TestParseLimits(t *testing.T) {
	parses(t, parseLimits, []shape[map[string]driver.Limits]{
		{name: "both, and those of others", out: "jail:keel-web:pcpu:deny=200\njail:keel-web:memoryuse:sigkill=1073741824\nuser:www:maxproc:deny=10\njail:keel-web:memoryuse:log=5\njail:keel-web:maxproc:deny=9\n",
			want: map[string]driver.Limits{"keel-web": {CPU: 200, Memory: 1 << 30, PIDs: 9, HardMemory: true}}},
		{name: "the lowest of several counts", out: "jail:a:pcpu:deny=200\njail:a:pcpu:deny=50\njail:a:pcpu:deny=100/jail\n", want: map[string]driver.Limits{"a": {CPU: 50}}},
		{name: "none", out: "", want: map[string]driver.Limits{}},
		{name: "rounded", out: "jail:a:memoryuse:sigkill=78M\n", wantErr: "rctl prints"},
	})
}

const bridge = `vtnet0: flags=1008843<UP,BROADCAST,RUNNING,SIMPLEX,MULTICAST,LOWER_UP> metric 0 mtu 1500
    options=4c079b<RXCSUM,TXCSUM,VLAN_MTU,VLAN_HWTAGGING,VLAN_HWCSUM,TSO4,TSO6,LRO,VLAN_HWTSO,LINKSTATE,TXCSUM_IPV6>
    ether 02:00:5e:10:00:01
    inet 198.51.100.91 netmask 0xffffffc0 broadcast 198.51.100.127
    inet6 fe80::5eff:fe10:1%vtnet0 prefixlen 64 scopeid 0x1
    media: Ethernet autoselect (10Gbase-T <full-duplex>)
    status: active
tun0: flags=8051<UP,POINTOPOINT,RUNNING,MULTICAST> metric 0 mtu 1500
	options VLAN_MTU
	inet 10.8.0.1 --> 10.8.0.2 netmask 0xffffffff
keel0: flags=1008843<UP,BROADCAST,RUNNING,SIMPLEX,MULTICAST,LOWER_UP> metric 0 mtu 1500
        description: VL-EXAMPLE
        options=0
        ether 58:9c:fc:00:53:c8
        inet 192.0.2.1 netmask 0xffffff00 broadcast 192.0.2.255
        inet 198.51.100.7 netmask 255.255.255.255 broadcast 198.51.100.7
        inet 10.0.0.1/24 broadcast 10.0.0.255
        id 00:00:00:00:00:00 priority 32768 hellotime 2 fwddelay 15
        member: kl0123456789aba flags=143<LEARNING,DISCOVER,AUTOEDGE,AUTOPTP>
                ifmaxaddr 0 port 12 priority 128 path cost 2000
        member: bge1 flags=143<LEARNING,DISCOVER,AUTOEDGE,AUTOPTP>
                ifmaxaddr 0 port 2 priority 128 path cost 55
        groups: bridge
kl0123456789aba: flags=8963<UP,BROADCAST,RUNNING,PROMISC,SIMPLEX,MULTICAST> metric 0 mtu 1500
        description: keel kl0123456789ab keel-web 02:00:5e:00:54:01 192.0.2.5/24
        ether 02:00:5e:00:53:c0
        hwaddr 02:00:5e:00:53:0a media: Ethernet 10Gbase-T
        groups: epair
down: flags=8802<BROADCAST,SIMPLEX,MULTICAST> metric 0 mtu 1500
`

func TestParseInterfaces(t *testing.T) {
	all, err := parseInterfaces(bridge)
	if err != nil {
		t.Fatal(err)
	}
	if len(all) != 5 || !all["vtnet0"].up || all["down"].up || all["vtnet0"].bridge {
		t.Errorf("got %+v", all)
	}
	keel0 := all["keel0"]
	if diff := cmp.Diff([]string{"bge1", "kl0123456789aba"}, slices.Sorted(maps.Keys(keel0.members))); diff != "" || !keel0.bridge {
		t.Error(keel0, diff)
	}
	addresses, err := keel0.prefixes()
	want := []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("198.51.100.7/32"), netip.MustParsePrefix("10.0.0.1/24")}
	if diff := cmp.Diff(want, addresses, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" || err != nil {
		t.Error(err, diff)
	}
	end := all["kl0123456789aba"]
	m, ok := parseMark(end.description)
	if !ok || m.name != "kl0123456789ab" || m.jail != "keel-web" || end.mac.String() != "02:00:5e:00:53:c0" || m.String() != end.description {
		t.Errorf("got %+v, %+v", end, m)
	}
	if _, ok := parseMark(keel0.description); ok {
		t.Error("the bridge of somebody else is Keel's")
	}
	const imitated = "em0: flags=1<UP>\nkl0b: flags=0<>\n\tdescription: x\nem0: flags=1<UP>\n\tdescription: keel kl1 a 02:00:5e:00:54:01\n"

	for _, bad := range []string{"\tinet 10.0.0.1\n", "ifconfig: x\n", imitated} {
		if _, err := parseInterfaces(bad); err == nil {
			t.Errorf("%q is read", bad)
		}
	}
	for _, bad := range []string{"10.0.0.1", "10.0.0.1 netmask 0xff00ff00", "10.0.0.1 netmask x", "x netmask 0xff000000", "10.0.0.1/33"} {
		if p, err := parseInet(strings.Fields(bad)); err == nil {
			t.Errorf("%q is read as %v", bad, p)
		}
	}
}

// No output makes a parser panic, and every parsed object has a name.
func FuzzParsers(f *testing.F) {
	for _, out := range []string{
		bridge, `{"jail-information": {"jail": [{"jid":8,"path":"/new","name":"web"}]}}`, "1 0 S\n", "a\tquota\t0\n", `/a\040b /t nullfs rw 0 0`,
		"jail:a:pcpu:deny=200\n", "4711\n143\n", "x: flags=1<UP>\n\tinet 10.0.0.1 netmask\n\tdescription: keel a b 02:00:5e:00:54:01 d\n",
	} {
		f.Add(out)
	}
	f.Fuzz(func(t *testing.T, out string) {
		cells, _, _ := parseJails(out)
		datasets, _ := parseProperties(out)
		interfaces, _ := parseInterfaces(out)
		if _, ok := cells[""]; ok {
			t.Error("a jail without a name")
		}
		if _, ok := datasets[""]; ok {
			t.Error("a dataset without a name")
		}
		for _, i := range interfaces {
			if addresses, err := i.prefixes(); err == nil {
				for _, p := range addresses {
					if !p.IsValid() {
						t.Errorf("%s has the address %v", i.name, p)
					}
				}
			}
			if m, ok := parseMark(i.description); ok {
				if again, ok := parseMark(m.String()); !ok || again != m {
					t.Errorf("%+v is written as %q, which is %+v", m, m, again)
				}
			}
		}
		_, _ = parseProcesses(out)
		_, _ = parseMounts(out)
		_, _ = parseLimits(out)
	})
}
