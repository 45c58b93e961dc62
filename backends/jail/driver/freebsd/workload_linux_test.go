package freebsd

import (
	"bytes"
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// A fixture is a fake host with the root of one jail.
type fixture struct {
	*testing.T
	driver.Driver
	host   *fakeHost
	config driver.Config
	link   driver.Link
}

func newFixture(t *testing.T) *fixture {
	h := newFakeHost(t)
	f := &fixture{t, New(h.options()), h, driver.Config{Name: "ka", Root: "/zroot/keel/jails/ka"}, driver.Link{
		Name: "kl1", Jail: "ka", Bridge: "keel0", Address: netip.MustParsePrefix("10.0.0.2/24"), Gateway: netip.MustParsePrefix("10.0.0.1/24"),
		MACs: [2]driver.MAC{{2, 1}, {2, 2}},
	}}
	f.must(f.Datasets.Clone(t.Context(), "zroot/keel/base/x", f.config.Root[1:], 0))
	return f
}

func (f *fixture) must(errs ...error) {
	f.Helper()
	if err := errors.Join(errs...); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) create() {
	f.Helper()
	f.must(f.Jails.Create(f.Context(), f.config), f.Network.EnsureBridge(f.Context(), "keel0"), f.Network.Attach(f.Context(), f.link))
}

func (f *fixture) net() driver.Net {
	net, err := f.Network.List(f.Context())
	f.must(err)
	return net
}

func TestCreate_requiresHiddenDevices(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"no rules":          func(f *fixture) { f.host.devfs = nil },
		"an empty include":  func(f *fixture) { f.host.devfs["1"] = "" },
		"an include cycle":  func(f *fixture) { f.host.devfs["1"] = "100 include 4\n" },
		"a mistyped number": func(f *fixture) { f.config.Parameters = map[string]string{"devfs_ruleset": "44"} },
	} {
		f := newFixture(t)
		change(f)
		if err := f.Jails.Create(t.Context(), f.config); err == nil || len(f.host.jails) > 0 {
			t.Errorf("with %s: got %v and jails %v", name, err, f.host.jails)
		}
	}
}

func TestCreate_mountsFilesInsideTheRoot(t *testing.T) {
	f := newFixture(t)
	root := f.host.root + f.config.Root
	f.must(os.Mkdir(root+"/etc", 0o755), os.WriteFile(root+"/etc/shells", nil, 0o644), os.Symlink("/etc/shells", root+"/link"), os.Symlink("/no/where", root+"/dangling"))
	f.config.Files = []driver.File{{Path: "/link", Content: "secret", Mode: 0o400}, {Path: "/dangling"}, {Path: "/new/file"}}
	f.create()
	for i, want := range []string{"/etc/shells", "/dangling", "/new/file"} {
		if m := f.host.mounts[i]; m[1] != f.config.Root+want || m[2] != "nullfs\tro" {
			t.Errorf("got mount %q, want a read-only one at %s", m, want)
		}
	}
	source := f.host.mounts[0][0]
	if data, _ := os.ReadFile(source); string(data) != "secret" {
		t.Errorf("content: %q", data)
	}
	f.must(f.Jails.Destroy(t.Context(), "ka"))
	for path, want := range map[string]bool{"/etc/shells": true, "/new/file": false} {
		if _, err := os.Stat(root + path); (err == nil) != want {
			t.Errorf("%s after Destroy: %v", path, err)
		}
	}
	if _, err := os.Stat(source); err == nil || len(f.host.mounts) > 0 {
		t.Errorf("after Destroy: %v, mounts %v", err, f.host.mounts)
	}
}

func TestMount_hostDirectory(t *testing.T) {
	f := newFixture(t)
	f.must(os.Mkdir(f.host.root+"/srv", 0o755), os.Symlink("zroot", f.host.root+"/swapped"), f.Mounts.Mount(t.Context(), "/srv", f.config.Root, "/a", true))
	if err := f.Mounts.Mount(t.Context(), "/swapped", f.config.Root, "/b", true); err == nil || f.host.mounts[0][2] != "nullfs\tro" {
		t.Errorf("got %v and mounts %q", err, f.host.mounts)
	}
}

func TestExec_environmentAndDirectory(t *testing.T) {
	f := newFixture(t)
	f.create()
	var out bytes.Buffer
	c := driver.Command{Argv: []string{"sh", "-c", "echo $TOKEN $PWD"}, Env: []string{"TOKEN=secret"}, Dir: "/usr"}
	if _, err := f.Jails.Exec(t.Context(), "ka", c, command.Streams{Out: &out, Err: os.Stderr}); err != nil || out.String() != "secret /usr\n" {
		t.Errorf("got %q, %v", &out, err)
	}
}

func TestStart_slowCommandNeverRunsTwice(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create()
	c := driver.Command{Argv: blockingCommand(t)}
	f.must(unix.Mkfifo(f.host.own+"/slow", 0o600), f.Jails.Start(t.Context(), "ka", c))
	list, err := f.Jails.List(t.Context())
	if !list["ka"].Alive {
		t.Fatalf("got %+v, %v", list, err)
	}
	f.must(os.Remove(f.host.own+"/slow"), f.Jails.Start(t.Context(), "ka", c))
	if unix.Kill(list["ka"].PID, unix.SIGKILL) == nil {
		t.Error("the first command survived the second start")
	}
}

func TestDestroy_dyingJail(t *testing.T) {
	f := newFixture(t)
	f.host.linger = true
	for range 2 { // the second jail cannot use the link that the first still holds
		f.create()
		f.must(f.Jails.Destroy(t.Context(), "ka"))
	}
	if err := f.Datasets.Destroy(t.Context(), f.config.Root[1:]); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("got %v, want ErrHeld", err)
	}
	f.host.dying = nil
	f.must(f.Datasets.Destroy(t.Context(), f.config.Root[1:]))
}

func TestLimits_killOnlyOnRequest(t *testing.T) {
	f := newFixture(t)
	f.create()

	steps := []struct {
		limits driver.Limits
		want   string
	}{
		{driver.Limits{Memory: 9, HardMemory: true}, "jail:ka:memoryuse:sigkill=9"},
		{driver.Limits{Memory: 9}, "jail:ka:memoryuse:deny=9"},
		{driver.Limits{}, ""},
	}

	for _, step := range steps {
		f.must(f.Jails.SetLimits(t.Context(), "ka", step.limits))
		listed, err := f.Jails.Limits(t.Context())
		f.must(err)

		if rules := strings.Join(f.host.rules, " "); rules != step.want || listed["ka"] != step.limits {
			t.Errorf("%+v: the rules are %q, and listed as %+v", step.limits, rules, listed["ka"])
		}
	}
}

// Under a limit of 1%, a healthy server has been seen to answer after 14 seconds: two pauses of six
// seconds, and the turn between them.
func TestLimits_probesAllowForSeveralPauses(t *testing.T) {
	if delay := New(Options{}).CPULimitDelay; delay.Seconds() <= 14 {
		t.Errorf("probes get %s more", delay)
	}
}

func TestList_findsBrokenLinks(t *testing.T) {
	tests := map[string]func(h *fakeHost){
		"no route":      func(h *fakeHost) { h.iface("ka", "kl1b").router = "" },
		"another route": func(h *fakeHost) { h.iface("ka", "kl1b").router = "10.0.0.11" },
		"no address":    func(h *fakeHost) { h.iface("ka", "kl1b").inet = nil },
		"down":          func(h *fakeHost) { h.iface("ka", "kl1b").up = false },
		"another MAC":   func(h *fakeHost) { h.iface("ka", "kl1b").ether = "02:00:00:00:00:77" },
		"renamed":       func(h *fakeHost) { h.iface("ka", "kl1b").name = "other" },
		"host end down": func(h *fakeHost) { h.iface("", "kl1a").up = false },
		"not private":   func(h *fakeHost) { delete(h.iface("", "kl1a").flags, "PRIVATE") },
		"learning":      func(h *fakeHost) { h.iface("", "kl1a").flags["LEARNING"] = true },
		"no static MAC": func(h *fakeHost) { h.iface("", "kl1a").static = "" },
		"no ARP entry":  func(h *fakeHost) { clear(h.arp) },
	}

	for name, damage := range tests {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.create()
			damage(f.host)

			if f.net().Links["kl1"].Fault == "" {
				t.Error("the link is listed as working")
			}

			f.must(f.Network.Attach(t.Context(), f.link))

			if l := f.net().Links["kl1"]; l.Fault+l.Unknown != "" {
				t.Errorf("after the repair: %+v", l)
			}
		})
	}
}

func TestList_descriptionOfSeveralLines(t *testing.T) {
	f := newFixture(t)
	f.create()
	f.host.iface("ka", "kl1b").description = "\nsecond line"

	if l := f.net().Links["kl1"]; l.Fault+l.Unknown != "" {
		t.Errorf("got %+v", l)
	}

	f.must(f.Jails.Destroy(t.Context(), "ka")) // which returns the interface to the host
	f.net()
}

func TestDestroy_unmountsDescriptorsAndProcesses(t *testing.T) {
	f := newFixture(t)
	f.config.Parameters = map[string]string{"mount.fdescfs": "true", "mount.procfs": "true"}
	f.create()

	f.must(f.Jails.Destroy(t.Context(), "ka"))

	for _, mount := range f.host.mounts {
		if strings.HasPrefix(mount[1], f.config.Root+"/") {
			t.Errorf("still mounted: %v", mount)
		}
	}

	f.must(os.RemoveAll(f.host.root+f.config.Root+"/proc"), os.Symlink("/etc", f.host.root+f.config.Root+"/proc"))

	if err := f.Jails.Create(t.Context(), f.config); err == nil || !strings.Contains(err.Error(), "is a symlink") {
		t.Errorf("with a symlink for /proc: %v", err)
	}
}

func TestList_countsACommandFromItsEntry(t *testing.T) {
	f := newFixture(t)
	f.create()
	f.must(f.Jails.Start(t.Context(), "ka", driver.Command{Argv: blockingCommand(t)}))

	list, err := f.Jails.List(t.Context())
	f.must(err)
	launched, err := f.host.runs.Last("ka")
	f.must(err)

	if running := list["ka"]; running.Starting || !running.Started.After(launched.Started) {
		t.Errorf("got %+v, but its process was launched at %v", running, launched.Started)
	}
}

func TestPublish_reportsOnlyPortsInEffect(t *testing.T) {
	const shown = "-a keel-ingress -s nat"
	ports := []apijail.Port{{ContainerPort: 80, HostPort: 8080}, {ContainerPort: 53, HostPort: 53, Protocol: "UDP", HostIP: "192.0.2.1"}}
	for name, tt := range map[string]struct {
		change     func(*fakeHost)
		repairable bool
	}{
		"flushed":      {func(h *fakeHost) { h.pf[shown] = "" }, true},
		"edited":       {func(h *fakeHost) { h.pf[shown] += "no rdr all\n" }, true},
		"disabled":     {func(h *fakeHost) { h.pf["-s info"] = "Status: Disabled" }, false},
		"unreferenced": {func(h *fakeHost) { h.pf["-s nat"] = "" }, false},
		"unloaded":     {func(h *fakeHost) { h.pf = nil }, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.create()
			f.must(f.Network.Publish(t.Context(), f.link, ports))
			if got := f.host.pf[shown]; !strings.Contains(got, "udp from any to 192.0.2.1 port 53 tag keel-ingress -> 10.0.0.2 port 53") {
				t.Errorf("rules:\n%s", got)
			}
			if tt.change(f.host); len(f.net().Ports) > 0 {
				t.Error("the ports still count as published")
			}
			if err := f.Network.Publish(t.Context(), f.link, ports); (err == nil) != tt.repairable || (len(f.net().Ports) > 0) != tt.repairable {
				t.Errorf("got %v and ports %v", err, f.net().Ports)
			}
			f.must(f.Network.Detach(t.Context(), "kl1"), f.Network.Prune(t.Context()))
		})
	}
}

func TestPublish_ingress(t *testing.T) {
	f := newFixture(t)
	f.create()
	f.must(f.Network.Publish(t.Context(), f.link, apijail.IngressPorts()))
	const want = `no rdr inet from any to 127.0.0.0/8
rdr on lo0 inet proto tcp from any to (self) port 80 tag keel-local -> 10.0.0.2 port 80
rdr inet proto tcp from any to (self) port 80 tag keel-ingress -> 10.0.0.2 port 80
nat inet proto tcp from 10.0.0.2 to 10.0.0.2 port 80 -> 192.0.0.8
rdr on lo0 inet proto tcp from any to (self) port 443 tag keel-local -> 10.0.0.2 port 443
rdr inet proto tcp from any to (self) port 443 tag keel-ingress -> 10.0.0.2 port 443
nat inet proto tcp from 10.0.0.2 to 10.0.0.2 port 443 -> 192.0.0.8
pass out quick reply-to (lo0 127.0.0.1) inet tagged keel-local
`
	if got := f.host.pf["-a keel-ingress -s nat"]; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestPublish_redirectsClientsThatKeepSending(t *testing.T) {
	f := newFixture(t)
	f.create()
	f.host.ifaces = append(f.host.ifaces, &fakeIface{name: "em9", inet: []string{"198.18.0.1/24"}})

	f.host.pf["-s states"] = `all udp 198.18.0.1:514 <- 198.18.0.2:1       NO_TRAFFIC:SINGLE
all udp 10.0.0.9:54 (198.18.0.1:514) <- 198.18.0.2:2       MULTIPLE:MULTIPLE
all udp 10.0.0.2:54 (198.18.0.1:514) <- 198.18.0.2:3       MULTIPLE:MULTIPLE
all tcp 198.18.0.1:514 <- 198.18.0.2:4       ESTABLISHED:ESTABLISHED
all udp 198.18.0.1:123 <- 198.18.0.2:5       MULTIPLE:MULTIPLE
all udp 198.18.0.7:514 <- 10.0.0.2:6       MULTIPLE:MULTIPLE
all udp 198.18.0.1:514 -> 198.18.0.2:7       MULTIPLE:MULTIPLE
all udp 198.18.0.1:514 <- 198.18.0.2:8`

	f.must(f.Network.Publish(t.Context(), f.link, []apijail.Port{{ContainerPort: 54, HostPort: 514, Protocol: "UDP"}}))
	f.must(f.Network.Publish(t.Context(), f.link, nil))

	const want = `udp 198.18.0.2:1 -> 198.18.0.1:514
udp 198.18.0.2:2 -> 198.18.0.1:514
udp 198.18.0.2:3 -> 198.18.0.1:514
`
	if got := f.host.pf["killed"]; got != want {
		t.Errorf("ended the flows\n%swant\n%s", got, want)
	}
}

func TestSetCluster_endsFlowsToARemovedReplica(t *testing.T) {
	f := newFixture(t)
	n := firewall{&system{Options: f.host.options()}}

	f.host.pf["-s states"] = `all udp 10.78.1.2:53 (10.79.0.5:53) <- 10.78.0.2:1       MULTIPLE:MULTIPLE
all udp 10.78.1.3:53 (10.79.0.5:53) <- 10.78.0.2:2       MULTIPLE:MULTIPLE
all tcp 10.78.1.3:22 <- 10.78.0.2:3       ESTABLISHED:ESTABLISHED
`
	replicas := []netip.AddrPort{netip.MustParseAddrPort("10.78.1.2:53"), netip.MustParseAddrPort("10.78.1.3:53")}

	for _, count := range []int{2, 1} {
		frontend := driver.Frontend{Protocol: "udp", Address: netip.MustParseAddrPort("10.79.0.5:53"), Replicas: replicas[:count]}
		f.must(n.setCluster(t.Context(), driver.Cluster{Frontends: []driver.Frontend{frontend}}))
	}

	if got := f.host.pf["killed"]; got != "udp 10.78.0.2:2 -> 10.79.0.5:53\n" {
		t.Errorf("ended the flows\n%s", got)
	}
}

func TestCheckParameters_refusesARulesetThatHidesNothing(t *testing.T) {
	f := newFixture(t)
	f.must(f.CheckParameters(t.Context(), map[string]string{"devfs_ruleset": "4"}))

	if f.CheckParameters(t.Context(), map[string]string{"devfs_ruleset": "77"}) == nil {
		t.Error("a ruleset without rules was accepted")
	}
}
