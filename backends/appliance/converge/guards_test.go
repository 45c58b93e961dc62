package converge

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/must"
)

type files = appliancetest.Tree

const (
	adminKey   = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"
	keysFile   = "home/ops/.ssh/authorized_keys"
	sshdConfig = "etc/ssh/sshd_config"
)

// expectError fails the test unless err contains want, or both are empty.
func expectError(t *testing.T, name string, err error, want string) {
	t.Helper()

	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got the error %v, want %q", name, err, want)
	}
}

// adminHost returns the example host, on which only ops can log in, and all commands succeed.
func adminHost(t *testing.T, changes files) plugin.Env {
	t.Helper()

	all, _ := appliancetest.Example(t, "../../..")
	maps.Copy(all, files{
		"etc/passwd":  "ops:x:1000:1000::/home/ops:/bin/sh\n",
		"etc/group":   "ops:x:1000:\nsudo:x:27:ops\n",
		"etc/shadow":  "ops:*:1:0:99999:7:::\n",
		"etc/sudoers": "%sudo ALL=(ALL) NOPASSWD: ALL\n",
		sshdConfig:    "UsePAM yes\n",
		keysFile:      adminKey + "\n",
	})
	maps.Copy(all, changes)

	env := plugin.Env{
		Root:     all.Write(t),
		Run:      appliancetest.Outputs{"": ""},
		Now:      time.Now,
		Handlers: plugin.NewRegistry[handler.Handler]("handler"),
	}

	for name := keysFile; name != "."; name = path.Dir(name) { // whatever the umask
		must.NoError(t, os.Chmod(path.Join(env.Root, name), 0o755))
	}

	for _, h := range []handler.Handler{file.New(), file.Link{}, user.Handler{}} {
		env.Handlers.Register(h.Name(), h)
	}

	return env
}

// refusal returns why the task for a field does not correct it, given the value that diff observes.
func refusal(t *testing.T, o Options, field string, observed any) error {
	t.Helper()

	at := drift.Path(strings.Split(field, "."))

	for _, task := range newTasks(&o) {
		if !covers(task.fields, at) {
			continue
		}

		p, err := task.newPlan(t.Context(), drift.State{{Path: at, Value: true}}, drift.State{{Path: at, Value: observed}})
		must.NoError(t, err)

		if len(p.steps) == 0 {
			t.Fatalf("nothing is planned for %s", field)
		}
		if reason := p.steps[0].Refuse; reason != "" {
			return errors.New(reason)
		}

		return nil
	}

	t.Fatalf("no task has %s", field)

	return nil
}

// options takes a runner for a live host, or nil.
func options(t *testing.T, spec string, changes files, run command.Runner) Options {
	t.Helper()

	o := Options{Env: adminHost(t, changes), RunRootTools: true}
	o.Host = appliancetest.HostAt(t, o.Env.Root, run)
	o.Host.Spec = appliancetest.ParseSpec(t, "version: 1\n"+spec)

	chain, err := manifest.Catalog{Host: o.Host}.Chain("web")
	must.NoError(t, err)

	o.Selection = chain.SelectDefaults("")

	return o
}

const (
	withFirewall = "appliance: {name: web}\ninstallation: {mode: cloud_advanced}\nfirewall: {enabled: true}"
	withMonitor  = "monitor: {enabled: true, notify: {email: true}}\nsecurity: {alerts: ops@example.org}"
	renamed      = "instance: {hostname: blog}"
)

func TestPlan_refusesALockoutUnlessAllowed(t *testing.T) {
	ownsHome := files{"etc/passwd": fmt.Sprintf("ops:x:%d:1000::/home/ops:/bin/sh\n", max(os.Geteuid(), 1))}
	openVPN := appliancetest.Outputs{
		"ss -lntpH":  "",
		"ss -lntupH": `udp UNCONN 0 0 0.0.0.0:1194 0.0.0.0:* users:(("openvpn",pid=7,fd=3))`,
	}

	tests := []struct {
		spec  string
		field string
		files files
		run   command.Runner
		want  string
	}{
		{"users: {ops: {groups: []}}", "users.ops.groups", nil, nil, "last administrator"},
		{"users: {ops: {shell: /bin/false}}", "users.ops.shell", files{"bin/false": ""}, nil, "last administrator"},
		{renamed, "instance.hostname", files{"etc/sudoers": "ops core=NOPASSWD: ALL\n"}, nil, "the sudoers rules refer to the old host name"},
		{renamed, "instance.hostname", nil, nil, ""},
		{withFirewall, "derived.firewall", files{sshdConfig: "Port 2222"}, nil, "close SSH port 2222"},
		{withFirewall, "derived.firewall", files{"usr/sbin/nft": ""}, openVPN, "close the tunnel"},
		{withFirewall, "derived.firewall", files{"usr/sbin/nft": "", "proc/net/raw": "1: 0:0070"}, appliancetest.Outputs{"ss -": ""}, "drop VRRP"},
		{withFirewall, "derived.firewall", files{sshdConfig: "Port 6379"}, nil, "close SSH port 6379"},
		{"users: {ops: {authorized_keys: []}}", "users.ops.authorized_keys", ownsHome, nil, "last administrator"},
		{withFirewall, "derived.firewall", nil, nil, ""},
	}
	for _, tt := range tests {
		o := options(t, tt.spec, tt.files, tt.run)
		expectError(t, tt.spec, refusal(t, o, tt.field, false), tt.want)

		o.Env.AllowLockout = true
		expectError(t, tt.spec+", allowed", refusal(t, o, tt.field, false), "")
	}
}

func TestPlan_refusesWhatIsForeignOrUnknown(t *testing.T) {
	const foreign = "was not written by keel"

	tests := []struct {
		spec  string
		field string
		files files
		want  string
	}{
		{withFirewall, "derived.firewall", files{firewall.File: "theirs"}, foreign},
		{withFirewall, "derived.firewall", files{firewall.UnitFile: "theirs"}, foreign},
		{withFirewall, "derived.firewall", files{firewall.DropInFile: "theirs"}, foreign},
		{withFirewall, "derived.firewall", files{firewall.UnitFile + ".d/a.conf": ""}, "overrides the unit"},
		{withMonitor, "monitor", files{monit.ChecksFile: "theirs"}, foreign},
		{withMonitor, "monitor", files{monit.ManifestLink: "theirs"}, foreign},
		{withMonitor, "monitor", files{notify.SettingsFile: "theirs"}, foreign},
		{"monitor: {enabled: false}", "monitor", files{monit.ChecksFile: "theirs"}, foreign},
		{renamed, "instance.hostname", files{"etc/mailname": "\x00"}, "NUL bytes"},
		{"users: {ops: {groups: []}}", "users.ops.groups", files{"etc/sudoers": "\x00"}, "cannot tell who can log in"},
	}
	for _, tt := range tests {
		expectError(t, fmt.Sprint(tt.files), refusal(t, options(t, tt.spec, tt.files, nil), tt.field, false), tt.want)
	}

	for field, spec := range map[string]string{"instance.hostname": renamed, "derived.firewall": withFirewall} {
		unknown := drift.UnknownFrom(errors.New("an I/O error"))
		expectError(t, field, refusal(t, options(t, spec, nil, nil), field, unknown), "an I/O error")
	}
}

func TestPlanNoFirewall_removesOnlyItsOwnFiles(t *testing.T) {
	for _, name := range []string{firewall.File, firewall.UnitFile, firewall.DropInFile} {
		for content, removals := range map[string]int{firewall.Header: 1, "theirs": 0} {
			o := options(t, "", files{name: content}, nil)

			p, err := (&task{Options: &o, plan: planFirewall}).newPlan(t.Context(), nil, nil)
			must.NoError(t, err)

			if len(p.changes) != removals {
				t.Errorf("%s with %q: planned %d removals", name, content, len(p.changes))
			}
		}
	}
}

func TestPlan_runsTheProgramsOfARootOnlyWithConsent(t *testing.T) {
	for agreed, want := range map[bool]string{true: "", false: "--run-root-tools"} {
		o := options(t, "users: {eve: {groups: [sudo]}}", nil, nil)
		o.RunRootTools = agreed
		expectError(t, "the plan", refusal(t, o, "users.eve.groups", false), want)

		_, err := newTasks(&o)[0].Env.Run.Run(t.Context(), command.Cmd{Argv: []string{"useradd"}})
		expectError(t, "a command", err, want)
	}
}

func TestNewTasks_grantAccessBeforeTheyTakeIt(t *testing.T) {
	users := "users: {ops: {authorized_keys: []}, zoe: {shell: /bin/sh, groups: [sudo], authorized_keys: [" + adminKey + "]}}\n"
	o := options(t, users+withFirewall, nil, nil)

	var got []string

	for _, task := range newTasks(&o) {
		if task.affectsAccess {
			got = append(got, task.id)
		}
	}

	want := []string{"users.zoe", "users.ops", "overlays.cache", "overlays.wireguard", "derived.firewall"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("tasks (-want +got):\n%s", diff)
	}
}

func TestFindWithheld_needsTheSameKeyAndOptions(t *testing.T) {
	const line = `command="backup swordfish" ` + adminKey

	want, _ := accounts.ParseKey(apispec.WithholdKey(line))

	for current, found := range map[string]bool{
		line:                                     true,
		adminKey:                                 false,
		strings.Replace(line, "backup", "sh", 1): false,
		strings.Replace(line, "BBBB", "BCCB", 1): false,
	} {
		if _, err := findWithheld(want, current); (err == nil) != found {
			t.Errorf("in %s: got %v", current, err)
		}
	}
}

func TestShowText_withholdsSecretsOnBothSides(t *testing.T) {
	p := &plan{
		host:    appliancetest.HostAt(t, files{"etc/a": "password = swordfish\n"}.Write(t), nil),
		staged:  map[string]string{},
		changes: make([]drift.Step, 1),
	}
	p.showText("/etc/a", "password = swordfish\nport = 1\n")

	texts := p.changes[0].Texts[0]
	if shown := string(texts.Observed) + string(texts.Declared); strings.Contains(shown, "swordfish") {
		t.Errorf("the diff shows %q", shown)
	}
}

func TestWriteConf_isPrivate(t *testing.T) {
	root := files{"conf": "public"}.Write(t)
	must.NoError(t, os.Chmod(root+"/conf", 0o644))
	must.NoError(t, WriteConf(t.Context(), root, "/conf", "ROOT_PASS=swordfish"))

	if info, err := os.Stat(root + "/conf"); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
}

// It may be a fenced former primary.
func TestPlanReadOnly_neverMakesAServerWritable(t *testing.T) {
	readOnly := drift.Path{"database", "server", "read_only"}
	role := drift.Field{Path: drift.Path{"database", "server", "role"}, Value: "primary"}

	spec := "database: {server: {engine: mariadb, role: primary}}"
	o := options(t, spec, files{readOnlyDropIn: readOnlyMarker}, appliancetest.Outputs{"mariadbd": "--read-only"})
	task := &task{Options: &o, fields: []drift.Path{readOnly}, plan: planReadOnly}

	p, err := task.newPlan(t.Context(),
		drift.State{{Path: readOnly, Value: false}},
		drift.State{{Path: readOnly, Value: true}, role})
	must.NoError(t, err)

	expectError(t, "a read-only primary", p.err, "not corrected: ")
}

func TestPlanMonitor_writesPrivateFiles(t *testing.T) {
	o := options(t, withMonitor, nil, nil)

	p, err := (&task{Options: &o, plan: planMonitor}).newPlan(t.Context(), nil, nil)
	must.NoError(t, err)

	for _, name := range []string{notify.SettingsFile, monit.ChecksFile, monit.ManifestFile} {
		if !slices.ContainsFunc(p.steps, func(s drift.Step) bool { return s.Text == "write "+name+" (mode 0600)" }) {
			t.Errorf("%s is not written for root alone: %v", name, p.err)
		}
	}
}

func TestPlanOverlay_refusals(t *testing.T) {
	const units = "etc/systemd/system/"

	tests := []struct {
		state string
		files files
		want  string
	}{
		{manifest.Disabled, files{units + "multi-user.target.wants/ssh.service": "-> /usr/lib/systemd/system/ssh.service"}, "only way to log in"},
		{manifest.Enabled, files{units + "ssh.service": "-> /dev/null"}, "never unmasks"},
		{manifest.Enabled, files{}, "--run-root-tools"},
	}
	for _, tt := range tests {
		tt.files["usr/lib/systemd/system/ssh.service"] = "[Install]\nWantedBy=multi-user.target\n"

		o := options(t, "", tt.files, nil)
		o.RunRootTools = false

		overlay := o.Selection.Overlays[0]
		overlay.Processes = []manifest.Process{{Unit: "ssh.service"}}
		o.Selection.States[overlay.Name] = tt.state

		expectError(t, tt.state, refusal(t, o, "overlays."+overlay.Name, false), tt.want)
	}
}

func TestPlanHooks_runsNoHookThatOthersCanWrite(t *testing.T) {
	overlay := options(t, "", nil, nil).Selection.Overlays[0]
	hook := overlay.HookDir() + "/state.d/hook"

	root := files{hook: "#!/bin/sh\n"}.Write(t)
	must.NoError(t, os.Chmod(root+hook, 0o777))

	for _, run := range []command.Runner{nil, appliancetest.Outputs{}} {
		p := &plan{host: appliancetest.HostAt(t, root, run)}

		if err := planHooks(p, overlay, manifest.Enabled); (err != nil) != p.host.Live || len(p.changes) > 0 {
			t.Errorf("live: %t; got %v, and %d changes", p.host.Live, err, len(p.changes))
		}
	}
}

// In /etc/aliases, these would run a program or write a file.
func TestCheckAlertAddress(t *testing.T) {
	p := &plan{host: appliancetest.HostAt(t, t.TempDir(), nil)}

	for _, address := range []string{"|sh@example.org", "/etc/passwd@example.org", "a,|sh@example.org"} {
		expectError(t, address, checkAlertAddress(t.Context(), p, address), "special meaning")
	}
}

func TestDryRun_remembersWhoHasLostAccess(t *testing.T) {
	o := options(t, "users: {eve: {groups: []}, ops: {groups: []}}", files{
		"etc/passwd": "ops:x:1000:1000::/home/ops:/bin/sh\neve:x:1001:1000::/home/ops:/bin/sh\n",
		"etc/group":  "ops:x:1000:\nsudo:x:27:ops,eve\n",
		"etc/shadow": "ops:*:1:0:99999:7:::\neve:*:1:0:99999:7:::\n",
	}, nil)
	tasks := newTasks(&o)

	for i, want := range []string{"", "last administrator"} {
		at := slices.Concat(tasks[i].fields[0], drift.Path{"groups"})

		p, err := tasks[i].newPlan(t.Context(), drift.State{{Path: at}}, drift.State{{Path: at, Value: "sudo"}})
		must.NoError(t, err)

		expectError(t, tasks[i].id, p.err, want)
		must.NoError(t, p.pretend(t.Context()))
	}
}

func TestBegin_waitsForThePrerequisites(t *testing.T) {
	o := options(t, "", nil, nil)

	unfinished := &task{Options: &o, id: "derived.overlays", plan: planRecord}
	p := &plan{task: &task{Options: &o, after: []*task{unfinished}}}

	expectError(t, "begin", p.begin(t.Context(), ""), "derived.overlays must be corrected first")
}

func TestAccessUnit_knowsEachWayToLogIn(t *testing.T) {
	for _, name := range []string{"ssh", "sshd", "dropbear", "tailscaled", "wg-quick@wg0", "openvpn", "openvpn-server@a", "nginx"} {
		for _, unit := range []string{name + ".service", name + ".socket"} {
			if got := accessUnit.MatchString(unit); got == (name == "nginx") {
				t.Errorf("%s: got %t", unit, got)
			}
		}
	}
}

func TestDigestHooks_checksEachHook(t *testing.T) {
	root := files{"hooks/a": "", "hooks/b": ""}.Write(t)
	must.NoError(t, os.Chmod(root+"/hooks/a", 0o755))

	for mode, want := range map[os.FileMode]string{0o755: "", 0o775: "writable"} {
		must.NoError(t, os.Chmod(root+"/hooks/b", mode))

		_, err := digestHooks(appliancetest.HostAt(t, root, nil), "/hooks", []string{"/hooks/a", "/hooks/b"})
		expectError(t, mode.String(), err, want)
	}
}

func TestDeclaredAccount_givesANewUserNoPrivilege(t *testing.T) {
	spec := appliancetest.ParseSpec(t, "version: 1\nusers: {eve: {shell: /bin/sh}}")

	if got := declaredAccount(spec, access.LoginPolicy{}, "eve"); got.UID == 0 {
		t.Errorf("she counts as root: %+v", got)
	}
}
