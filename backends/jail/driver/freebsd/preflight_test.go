package freebsd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

// A transcript has the output of queries by command line. Output that begins with "!" is an
// error message, with exit status 1.
type transcript map[string]string

func (t transcript) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	out, ok := t[strings.Join(c.Argv, " ")]
	if !ok || !c.Query {
		return nil, fmt.Errorf("unexpected command: %s", c)
	}
	if message, failed := strings.CutPrefix(out, "!"); failed {
		return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: message + "\n"}
	}
	return []byte(out), nil
}

func (t transcript) Attach(context.Context, command.Cmd, command.Streams) (int, error) {
	return 0, errors.New("preflight only queries")
}

// ready is a host that has everything.
func ready() transcript {
	return transcript{
		"/sbin/sysctl -n kern.osreldate":                               "1501000\n",
		"/sbin/sysctl -n kern.osrelease":                               "15.1-RELEASE-p4\n",
		"/sbin/sysctl -n kern.features.vimage":                         "1\n",
		"/sbin/sysctl -n kern.features.rctl":                           "1\n",
		"/sbin/sysctl -n kern.racct.enable":                            "1\n",
		"/sbin/sysctl -n net.inet.ip.forwarding":                       "1\n",
		"/usr/sbin/sysrc -n gateway_enable":                            "YES\n",
		"/sbin/kldstat -m if_bridge":                                   "Id  Refs Name\n483    1 if_bridge\n",
		"/sbin/kldstat -m if_epair":                                    "Id  Refs Name\n484    1 if_epair\n",
		"/sbin/devfs rule -s 4 show":                                   "100 include 1\n200 include 2\n300 include 3\n400 path fuse unhide\n500 path zfs unhide\n",
		"/sbin/zfs get -Hp -o value type tank":                         "filesystem\n",
		"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "/tank/keel\nyes\non\n",
		"/sbin/pfctl -s info":                                          "Status: Enabled for 0 days 00:26:05           Debug: Urgent\n\nState Table                          Total             Rate\n",
		"/sbin/pfctl -v -s Interfaces":                                 "all\nlo0\n",
		"/sbin/pfctl -s nat":                                           "nat on vtnet0 inet from 10.0.0.0/16 to any -> (vtnet0) round-robin\nnat-anchor \"keel-ingress\" all\nrdr-anchor \"keel-ingress\" all\n",
		"/sbin/pfctl -s rules":                                         "block drop in log all\nanchor \"keel-ingress\" all\npass quick on keel0 all flags S/SA keep state\n",
	}
}

// hostWith returns the root of a host with all programs that the driver runs, except some.
func hostWith(t *testing.T, without ...string) string {
	t.Helper()
	root := t.TempDir()
	for _, path := range []string{
		"/bin/kill", "/bin/pkill", "/bin/ps", "/sbin/ifconfig", "/sbin/mount", "/sbin/route", "/sbin/umount", "/sbin/zfs",
		"/usr/bin/rctl", "/usr/sbin/arp", "/usr/sbin/daemon", "/usr/sbin/jail", "/usr/sbin/jexec", "/usr/sbin/jls",
		"/sbin/pfctl", "/usr/sbin/sysrc",
	} {
		err := os.MkdirAll(filepath.Join(root, filepath.Dir(path)), 0o755)
		if err == nil && !slices.Contains(without, path) {
			err = os.WriteFile(filepath.Join(root, path), nil, 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestPreflight(t *testing.T) {
	const (
		notPermitted = "!devfs rule: ioctl DEVFSIO_RGETNEXT: Operation not permitted"
		noPF         = "run keel apply -f " + recipe
	)
	noOwnPorts := checkResult{"published ports from the host", driver.CheckAbsent, "published ports need the firewall: fix the firewall check first"}
	tests := []struct {
		name      string
		responses transcript    // in place of those of a host that is ready
		without   []string      // programs
		want      []checkResult // that are not ok
		code      int
	}{
		{name: "ready"},
		{name: "FreeBSD 14", responses: transcript{"/sbin/sysctl -n kern.osreldate": "1403000"}, code: 14,
			want: []checkResult{{"FreeBSD release", missing, "install FreeBSD 15: this is FreeBSD 14, and Keel may misread its commands"}}},
		{name: "a minimal pkgbase", without: []string{"/sbin/pfctl", "/usr/sbin/sysrc"}, code: 14,
			want: []checkResult{{"programs", missing, "run pkg install FreeBSD-set-base, which has /sbin/pfctl, /usr/sbin/sysrc"}}},
		{name: "pf without rules", code: 14, responses: transcript{"/sbin/pfctl -s nat": "", "/sbin/pfctl -s rules": ""},
			want: []checkResult{{"firewall", missing,
				"pf has no rules: run service pf reload, which shows errors in /etc/pf.conf; on a new host, run keel apply -f " + recipe}}},
		{name: "set skip on lo", responses: transcript{"/sbin/pfctl -v -s Interfaces": "all\nlo (skip)\nlo0 (skip)\n"},
			want: []checkResult{{noOwnPorts.Name, driver.CheckAbsent,
				"pf skips lo0: in /etc/pf.conf, replace 'set skip' for lo0 with the filter rule 'pass on lo0', and run service pf reload"}}},
		{name: "an altroot", code: 14, responses: transcript{"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "/mnt/tank/keel\nyes\non\n"},
			want: []checkResult{{"dataset", missing,
				"if the pool was imported with -R /mnt, export it and import it without -R; otherwise run zfs set mountpoint=/tank/keel tank/keel"}}},
		{name: "exec=off", code: 14, responses: transcript{"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "/tank/keel\nyes\noff\n"},
			want: []checkResult{{"dataset", missing, "with exec=off, jails cannot run programs: run zfs set exec=on tank/keel"}}},
		{name: "FreeBSD 15 without pf.ko", code: 14, responses: transcript{"/sbin/pfctl -s info": "!pfctl: Failed to open netlink: Bad file descriptor"},
			want: []checkResult{{"firewall", missing, noPF}, noOwnPorts}},
		{name: "an older release", responses: transcript{"/sbin/sysctl -n kern.osreldate": "1305000\n"}, code: 14,
			want: []checkResult{{"FreeBSD release", missing, "install FreeBSD 15: this is FreeBSD 13, and Keel may misread its commands"}}},
		{name: "no program for limits", without: []string{"/usr/bin/rctl", "/usr/sbin/jls"}, code: 14,
			want: []checkResult{{"programs", missing, "run pkg install FreeBSD-set-base, which has /usr/sbin/jls, /usr/bin/rctl"}}},
		{name: "a small kernel", code: 14, responses: transcript{
			"/sbin/sysctl -n kern.features.vimage": "!sysctl: unknown oid 'kern.features.vimage'",
			"/sbin/sysctl -n kern.features.rctl":   "!sysctl: unknown oid 'kern.features.rctl'",
			"/sbin/sysctl -n kern.racct.enable":    "!sysctl: unknown oid 'kern.racct.enable'",
		}, want: []checkResult{
			{"network stacks for jails", missing, "boot the kernel GENERIC, or build one with options VIMAGE"},
			{"resource limits in the kernel", missing, "boot the kernel GENERIC, or build one with options RACCT and RCTL"},
			{"resource limits enabled", missing, enableLimits},
		}},
		{name: "a new host", code: 14, responses: transcript{
			"/sbin/sysctl -n kern.racct.enable":                            "0\n",
			"/sbin/kldstat -m if_bridge":                                   "!kldstat: can't find module if_bridge: No such file or directory",
			"/sbin/kldstat -m if_epair":                                    "!kldstat: can't find module if_epair: No such file or directory",
			"/sbin/devfs rule -s 4 show":                                   "",
			"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "!cannot open 'tank/keel': dataset does not exist",
			"/sbin/sysctl -n net.inet.ip.forwarding":                       "0\n",
			"/usr/sbin/sysrc -n gateway_enable":                            "NO\n",
			"/sbin/pfctl -s info":                                          "!pfctl: /dev/pf: No such file or directory",
		}, want: []checkResult{
			{"module if_bridge", missing, `add if_bridge_load="YES" to /boot/loader.conf, and run kldload if_bridge`},
			{"module if_epair", missing, `add if_epair_load="YES" to /boot/loader.conf, and run kldload if_epair`},
			{"resource limits enabled", missing, enableLimits},
			{"device rules for jails", missing, "run sysrc devfs_load_rulesets=YES && service devfs restart"},
			{"dataset", missing, "run zfs create -o mountpoint=/tank/keel tank/keel"},
			{"forwarding", missing, "run sysrc gateway_enable=YES && sysctl net.inet.ip.forwarding=1"},
			{"firewall", missing, noPF}, noOwnPorts,
		}},
		{name: "another pool", code: 14, responses: transcript{"/sbin/zfs get -Hp -o value type tank": "!cannot open 'tank': dataset does not exist"},
			want: []checkResult{{"pool", missing, "run zpool import tank, or name another pool with --pool"}}},
		{name: "a dataset without a path", code: 14, responses: transcript{"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "none\nno\n"},
			want: []checkResult{{"dataset", missing, "run zfs set mountpoint=/tank/keel tank/keel"}}},
		{name: "a dataset that is not mounted", code: 14, responses: transcript{"/sbin/zfs get -Hp -o value mountpoint,mounted,exec tank/keel": "/tank/keel\nno\n"},
			want: []checkResult{{"dataset", missing, "run zfs mount tank/keel"}}},
		{name: "forwarding until the next boot", code: 14, responses: transcript{"/usr/sbin/sysrc -n gateway_enable": "NO\n"},
			want: []checkResult{{"forwarding", missing, "run sysrc gateway_enable=YES && sysctl net.inet.ip.forwarding=1"}}},
		{name: "pf is loaded and off", code: 14, responses: transcript{"/sbin/pfctl -s info": "Status: Disabled for 0 days 00:00:00          Debug: Urgent\n"},
			want: []checkResult{{"firewall", missing, noPF}, noOwnPorts}},
		{name: "pf with other rules", code: 14, responses: transcript{
			"/sbin/pfctl -s nat":   "",
			"/sbin/pfctl -s rules": "block drop in log all\npass in on keel01 all flags S/SA keep state\nanchor \"keel-ingress/a\" all\n",
		}, want: []checkResult{{"firewall", missing,
			`add to /etc/pf.conf, and run service pf reload: nat-anchor "keel-ingress"; rdr-anchor "keel-ingress"; anchor "keel-ingress"`}}},
		{name: "not root", code: 13, responses: transcript{"/sbin/devfs rule -s 4 show": notPermitted, "/sbin/pfctl -s info": "!pfctl: /dev/pf: Permission denied"},
			want: []checkResult{
				{"device rules for jails", unknown, "run keel as root: run /sbin/devfs rule -s 4 show: exit status 1: devfs rule: ioctl DEVFSIO_RGETNEXT: Operation not permitted"},
				{"firewall", unknown, "run keel as root: run /sbin/pfctl -s info: exit status 1: pfctl: /dev/pf: Permission denied"},
				noOwnPorts,
			}},
		{name: "an unresponsive pool", code: 14, responses: transcript{
			"/sbin/zfs get -Hp -o value type tank": "!cannot open 'tank': pool I/O is currently suspended",
			"/sbin/sysctl -n kern.racct.enable":    "0\n",
		}, want: []checkResult{
			{"resource limits enabled", missing, enableLimits},
			{"pool", unknown, "run /sbin/zfs get -Hp -o value type tank: exit status 1: cannot open 'tank': pool I/O is currently suspended"},
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			responses := ready()
			maps.Copy(responses, tt.responses)
			var out bytes.Buffer
			err := driver.Preflight(t.Context(), &out, true, Prerequisites(Options{Run: responses, Root: hostWith(t, tt.without...), Pool: "tank"}))
			exit := new(report.ExitError)
			if errors.As(err, &exit); exit.Code != tt.code {
				t.Errorf("got %v, want the exit code %d", err, tt.code)
			}
			var all struct{ Prerequisites []checkResult }
			if err := json.Unmarshal(out.Bytes(), &all); err != nil || len(all.Prerequisites) != 14 {
				t.Fatalf("%v, %d prerequisites in\n%s", err, len(all.Prerequisites), &out)
			}
			got := slices.DeleteFunc(all.Prerequisites, func(c checkResult) bool { return c.Result == present && c.Do == "" })
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestPreflight_asText(t *testing.T) {
	responses := ready()
	responses["/sbin/sysctl -n kern.racct.enable"] = "0\n"
	var out strings.Builder
	err := driver.Preflight(t.Context(), &out, false, Prerequisites(Options{Run: responses, Root: hostWith(t), Pool: "tank"}))
	want := `ok      resource limits in the kernel
missing resource limits enabled: ` + enableLimits + `
ok      device rules for jails
`
	if err == nil || !strings.Contains(out.String(), want) {
		t.Errorf("%v\n%s", err, &out)
	}
}

// The recipe that preflight refers to contains the lines that it requires.
func TestPreflight_recipeHasTheRules(t *testing.T) {
	text, err := os.ReadFile("../../../../deploy/freebsd/jail-host.yaml")
	if err != nil {
		t.Fatal(err)
	}
	responses := ready()
	responses["/sbin/pfctl -s nat"] = ""
	responses["/sbin/pfctl -s rules"] = "block drop all\n"
	do, err := firewall{&system{Options: Options{Run: responses}}}.remedy(t.Context())
	_, lines, _ := strings.Cut(do, "service pf reload: ")
	for line := range strings.SplitSeq(lines, "; ") {
		if line == "" || !strings.Contains(string(text), "  "+line+"\n") {
			t.Errorf("%v: the recipe lacks %q", err, line)
		}
	}
}

func TestRecipe_hidesOnlyKeelsInterfacesFromDevd(t *testing.T) {
	text, err := os.ReadFile("../../../../deploy/freebsd/jail-host.yaml")
	if err != nil {
		t.Fatal(err)
	}

	_, rest, _ := strings.Cut(string(text), `match "subsystem" "`)
	pattern, _, _ := strings.Cut(rest, `"`)

	for name, want := range map[string]bool{
		"keel0": true, "kl4b5e57f6eb2fa": true, driver.TunnelInterface: true, "vtnet0": false, "bridge0": false,
	} {
		if got := regexp.MustCompile("^" + pattern + "$").MatchString(name); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

type checkResult struct{ Name, Result, Do string }

const present, missing, unknown = driver.CheckOK, driver.CheckMissing, driver.CheckUnknown

func TestAnchor_isUnknownIfAQueryFails(t *testing.T) {
	responses := ready()
	responses["/sbin/pfctl -v -s Interfaces"] = "!pfctl: Cannot allocate memory"

	if (firewall{&system{Options: Options{Run: responses}}}).require(t.Context()) == nil {
		t.Error("pf may skip the jails")
	}
}

func TestPatchLevel(t *testing.T) {
	for kernel, want := range map[string]string{
		"15.1-RELEASE-p4":  driver.CheckOK,
		"15.1-RELEASE-p10": driver.CheckOK,
		"15.2-RELEASE":     driver.CheckOK,
		"15.1-RELEASE-p3":  driver.CheckMissing,
		"15.1-RELEASE":     driver.CheckMissing,
		"15.0-RELEASE-p9":  driver.CheckMissing,
		"15.1-STABLE":      driver.CheckUnknown,
		"custom":           driver.CheckUnknown,
	} {
		responses := ready()
		responses["/sbin/sysctl -n kern.osrelease"] = kernel + "\n"

		var out strings.Builder

		err := driver.Preflight(t.Context(), &out, false, Prerequisites(Options{Run: responses, Root: hostWith(t), Pool: "tank"}))
		if !strings.Contains(out.String(), fmt.Sprintf("%-7s security patches", want)) || (err == nil) != (want == driver.CheckOK) {
			t.Errorf("%s: got %v, want %s\n%s", kernel, err, want, &out)
		}
	}
}
