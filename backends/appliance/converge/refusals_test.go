package converge

import (
	"context"
	"io/fs"
	"slices"
	"strings"
	"testing"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/must"
)

func TestDocument_affectsAccessOnlyForTasksThatCanLockOut(t *testing.T) {
	o := options(t, withFirewall+"\n"+renamed+"\nusers: {ops: {shell: /bin/sh}}", nil, nil)
	want := map[string]bool{"instance.hostname": false, "users.ops": true, "derived.firewall": true, "overlays.cache": true}
	o.Selection.States["cache"] = "disabled"

	for _, task := range newTasks(&o) {
		affects, ok := want[task.id]
		if !ok {
			continue
		}

		delete(want, task.id)

		if got := task.Document().AffectsAccess; got != affects {
			t.Errorf("%s: got %t", task.id, got)
		}
	}

	if len(want) > 0 {
		t.Errorf("no tasks for %v", want)
	}
}

func TestTargets_onlyWhatIsSelected(t *testing.T) {
	o := options(t, withFirewall+"\n"+renamed, nil, nil)

	for name, want := range map[string]string{"users": "does not declare", "firewall.enabled": "on its own", "instance": ""} {
		var err error

		o.Only, err = Select(o.Host.Spec, []string{name})
		expectError(t, name, err, want)

		if all := Targets(o); err == nil && (len(all) != 1 || all[0].ID() != "instance.hostname") {
			t.Errorf("%s: got %d targets", name, len(all))
		}
	}
}

func TestPlanFQDN_takesNoNameOfAnotherHost(t *testing.T) {
	for want, changes := range map[string]files{
		"":                            {"etc/hostname": "blog\n", "etc/hosts": "127.0.1.1 blog\n"},
		"unset or localhost":          {"etc/hostname": "localhost\n"},
		"not an address of this host": {"etc/hostname": "blog\n", "etc/hosts": "203.0.113.9 blog.example.org\n"},
	} {
		o := options(t, "instance: {fqdn: blog.example.org}", changes, nil)
		expectError(t, "fqdn", refusal(t, o, "instance.fqdn", false), want)
	}
}

func TestPlanReadOnly_leavesTheFilesOfOthers(t *testing.T) {
	at := drift.Path{"database", "server", "read_only"}

	for _, tt := range []struct{ role, dropIn, defaults, want string }{
		{"primary", readOnlyMarker, "--read-only", ""},
		{"primary", "# mine", "--read-only", "would reject writes"},
		{"replica", readOnlyMarker, "", ""},
		{"replica", "# mine", "", "not written by keel"},
	} {
		spec := "database: {server: {engine: mariadb, role: primary}}"
		o := options(t, spec, files{readOnlyDropIn: tt.dropIn}, appliancetest.Outputs{"mariadbd": tt.defaults})

		// The plan takes the role from the declared value of read_only.
		readOnly := drift.Field{Path: at, Value: tt.role == "replica"}
		role := drift.Field{Path: drift.Path{"database", "server", "role"}, Value: "primary"}
		task := &task{Options: &o, fields: []drift.Path{at}, plan: planReadOnly}

		p, err := task.newPlan(t.Context(), drift.State{readOnly}, drift.State{readOnly, role})
		must.NoError(t, err)
		expectError(t, tt.role+" with "+tt.dropIn, p.err, tt.want)
	}
}

func TestSteps_doNothingThatIsNotRecorded(t *testing.T) {
	for _, broken := range []bool{false, true} {
		env := adminHost(t, nil)

		if broken {
			env.Recorder = host.RecorderFunc(func(context.Context, host.Change) error { return fs.ErrPermission })
		}

		p := &plan{task: &task{Options: &Options{Env: env}}}
		change := action("change", func(context.Context) error { return nil })

		for i, step := range []drift.Step{p.undoneBy(change, "a"), p.undoneLastBy(change, "a"), p.saving(change, "/etc/passwd")} {
			if changed, err := step.Do(t.Context()); changed == broken {
				t.Errorf("step %d, broken = %t: got %t, %v", i, broken, changed, err)
			}
		}
	}
}

func TestCheckFirewall_refusesToCloseSSH(t *testing.T) {
	for now, want := range map[string]string{"tcp dport 22 accept\n": "close SSH port 22", "tcp dport 80 accept\n": ""} {
		env := adminHost(t, files{firewall.File: now})
		expectError(t, now, CheckFirewall(t.Context(), env, map[string]string{firewall.File: "tcp dport 2222 accept\n"}), want)
	}
}

func TestSavingTable_changesNoTableThatItCannotRestore(t *testing.T) {
	_, unreadable := firewall.Loaded() // only root can read it

	for _, result := range []error{nil, fs.ErrPermission} {
		env := adminHost(t, nil)
		env.Recorder = host.RecorderFunc(func(context.Context, host.Change) error { return result })

		p := &plan{task: &task{Options: &Options{Env: env}}}
		step := p.savingTable(action("load", func(context.Context) error { return nil }))

		if changed, err := step.Do(t.Context()); changed != (result == nil && unreadable == nil) {
			t.Errorf("after %v and %v: got %t, %v", unreadable, result, changed, err)
		}
	}
}

func TestRecord_sharesFilesThatKeelDoesNotGenerate(t *testing.T) {
	for _, generated := range []bool{false, true} {
		var got host.Change

		p := &plan{task: &task{Options: new(Options)}, generated: generated}
		p.Env.Recorder = host.RecorderFunc(func(_ context.Context, c host.Change) error {
			got = c
			return nil
		})

		record := host.UndoRecord{File: &host.FileState{Path: []byte("/etc/hosts")}}
		must.NoError(t, p.Record(t.Context(), host.Change{UndoRecord: record}))

		if got.File.Shared == generated {
			t.Errorf("generated: %t; got %+v", generated, got.File)
		}
	}
}

func TestDocument_isRedactedAndAllowsALockoutOnlyIfAsked(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		o := options(t, "", nil, nil)
		o.Env.AllowLockout = allowed

		if got := (&task{Options: &o}).Document(); !got.Redacted || got.AllowLockout != allowed {
			t.Errorf("allowed: %t; got %+v", allowed, got)
		}
	}
}

func TestCheckNotInDirectory_shadowsNoAccount(t *testing.T) {
	at := drift.Path{"users", "eve"}
	unknown := drift.Compare(drift.State{{Path: at, Value: true}}, drift.State{{Path: at, Value: drift.UnknownFrom(fs.ErrPermission)}})

	for want, run := range map[string]appliancetest.Outputs{"not a local account": {"getent": "eve"}, "exit status 1": {}} {
		u := userPlan{plan: &plan{host: appliancetest.HostAt(t, t.TempDir(), run), report: unknown}, name: "eve"}
		expectError(t, "eve", u.checkNotInDirectory(t.Context()), want)
	}
}

func TestPlan_writesNoWithheldOption(t *testing.T) {
	const line = `command="backup swordfish" ` + adminKey

	spec := "security: {allow_lockout: true}\nusers: {ops: {authorized_keys: ['" + apispec.WithholdKey(line) + "']}}"
	o := options(t, spec, nil, nil)

	expectError(t, "the key", refusal(t, o, "users.ops.authorized_keys", false), "the host no longer has the real value")
}

func TestPlan_locksOutIfTheSpecMeansIt(t *testing.T) {
	o := options(t, "security: {allow_lockout: true}\nusers: {ops: {groups: []}}", nil, nil)

	expectError(t, "the groups", refusal(t, o, "users.ops.groups", false), "")
}

func TestPlanMonitor_removesOnlyItsOwnSettings(t *testing.T) {
	for content, removed := range map[string]bool{notify.Marker: true, "theirs": false} {
		o := options(t, "monitor: {enabled: false}", files{notify.SettingsFile: content}, nil)

		p, err := (&task{Options: &o, plan: planMonitor}).newPlan(t.Context(), nil, nil)
		must.NoError(t, err)

		if slices.ContainsFunc(p.changes, func(s drift.Step) bool { return strings.Contains(s.Text, notify.SettingsFile) }) != removed {
			t.Errorf("%q: want removed to be %t (%v)", content, removed, p.err)
		}
	}
}
