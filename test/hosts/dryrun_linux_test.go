package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

func TestDryRun_agreesWithTheRealRun(t *testing.T) {
	parts.Need(t, "root", "services-root")

	directory := func(params string) string { return "type: directory, params: {path: /srv/shop" + params + "}" }
	link := func(to string) string { return "type: link, params: {path: /srv/shop/d, target: " + to + "}" }
	removal := func(name string) string { return "type: package, params: {ensure: absent, name: " + name + "}" }
	validated := func(command string) string {
		return "type: file, params: {path: /etc/a, content: x, validate: " + command + " %s}"
	}

	const user = "type: user, params: {name: deploy}"

	shop := directory(", owner: deploy, group: deploy")
	inside := file("/srv/shop/d/f", "")

	for name, tt := range map[string]struct {
		spec    string
		refusal string
	}{
		"several owners":           {resources(user, shop, directory("/d, owner: www-data"), inside), ""},
		"a new owner":              {resources(user, "type: directory, params: {path: /srv, owner: deploy}"), ""},
		"an owner that comes late": {resources(shop, user), "is not a user"},
		"root's directory":         {resources(user, shop, directory("/d, owner: root"), inside), "belongs to root, but"},
		"open to everyone":         {resources(user, shop, directory("/d, owner: www-data, mode: '0777'"), inside), "everyone may write"},
		"a symlink to root's":      {resources(user, shop, link("/etc"), inside), "is a symlink"},
		"a symlink to her own":     {resources(user, shop, directory("/v1"), link("v1"), inside), ""},
		"a needed package":         {resources(removal("libc6")), "libc6"},
		"an essential package":     {resources(removal("grep")), "grep"},
		"another package":          {resources(removal("monit")), ""},
		"invalid":                  {resources(file("/etc/motd", ""), validated("grep y")), "failed validation"},
		"valid":                    {resources(validated("grep x")), ""},
		"valid after another step": {resources(file("/etc/pattern", "x"), validated("grep -f /etc/pattern")), ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := newScratchHost(t)
			line := "apply -f " + h.declare("x", "{"+tt.spec+"}")

			for _, flag := range []string{" --dry-run", ""} {
				if tt.refusal != "" {
					h.expect(line+flag, 16, tt.refusal)
				} else if out := h.expect(line+flag, 0); strings.Contains(out, "is not a user") || strings.Contains(out, "is not a group") {
					t.Error(out)
				}
			}
		})
	}
}

func TestDryRun_onARunningHost(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	started := func(name, settings string) string {
		return resources(file("/etc/systemd/system/"+name+".service", "[Service]\nExecStart=true\n"+settings),
			"type: service, params: {active: 'true', unit: "+name+"}")
	}

	for i, tt := range []struct {
		spec    string
		refusal string
	}{
		{file("/etc/ssh/sshd_config.d/a.conf", "Prot 22\n"), "Bad configuration option"},
		{file("/etc/ssh/sshd_config.d/a.conf", "MaxAuthTries 5\n"), ""},
		{started("once", "Type=oneshot\n"), "does not stay active"},
		{started("stays", "Type=oneshot\nRemainAfterExit=yes\n[Install]\nAlias=alias.service\n") + ", services: [stays]", ""},
		{file("/etc/systemd/system/stays.service.d/a.conf", "[Service]\nExecReload=true\n") + ", reload: [stays]", ""},
		{resources("type: service, params: {unit: stays, enabled: 'true'}") + ", reload: [alias]", ""},
		{resources("type: line, params: {path: /etc/fstab, create: 'true', line: none /srv/tmp tmpfs}",
			"type: service, params: {unit: srv-tmp.mount, active: 'true'}"), ""},
		{file("/etc/motd", "") + ", services: [nope]", "nope"},
	} {
		line := "apply -f " + h.declare(fmt.Sprint("x", i), "{"+tt.spec+"}")

		for _, flag := range []string{" --dry-run", ""} {
			if out, code := h.keel(line + flag); (code == 0) != (tt.refusal == "") || !strings.Contains(out, tt.refusal) {
				t.Errorf("%s%s: exit %d:\n%s", tt.spec, flag, code, out)
			}
		}
	}
}

func TestUndo_afterACommandThatChangedNothing(t *testing.T) {
	parts.Need(t, "root", "services-root")

	h := newScratchHost(t)
	other := "apply -f " + h.declare("z", "{"+file("/etc/z", "")+"}")
	h.expect(other, 0)

	for _, line := range []string{other, "node prune typo"} {
		h.expect("apply -f "+h.declare("x", "{"+file("/etc/motd", line)+"}"), 0)
		h.keel(line)
		h.expect("undo", 0, "the last attempt changed nothing")
	}
}

func TestPrune_doesNotClaimWhatItKeeps(t *testing.T) {
	parts.Need(t, "root", "services-root")

	h := newScratchHost(t)
	h.write("/etc/a", "invalid")
	h.expect("apply -f "+h.declare("x", "{"+resources("type: directory, params: {path: /srv/d}",
		"type: file, params: {path: /etc/a, content: x, validate: grep x %s}",
		"type: command, params: {command: touch /srv/d/f, creates: /srv/d/f}")+"}"), 0)

	if out := h.expect("node prune x", 0, "keeping /srv/d:", "keeping /etc/a"); strings.Contains(out, "  prune ") {
		t.Error(out)
	}
}

func TestPrune_ofAccounts(t *testing.T) {
	parts.Need(t, "root", "services-root")

	h := newScratchHost(t)
	h.expect("apply -f "+h.declare("a", "{"+resources("type: group, params: {name: web}", "type: user, params: {name: bk, system: 'true'}",
		"type: directory, params: {path: /srv/bk, owner: bk}")+"}"), 0)

	h.declare("a", "{prune: true, "+file("/etc/motd", "")+"}")
	h.declare("b", "{type: user, params: {name: ann, groups: web}}")

	for _, flag := range []string{" --dry-run", ""} {
		h.expect("apply -f "+documents+flag, 16, "prune user bk", "web is not a group")
	}
}

func TestRollback_leavesNoPackageUnreported(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.offerPackages()
	h.declare("z", "{"+file("/etc/motd", "")+"}")

	// In the second round, another package comes to need it.
	for _, script := range []string{"'false'", "dpkg -i /repo/plugin.deb; false"} {
		h.must("test ! -e /usr/lib/systemd/system/vault.service")
		h.declare("x", "{prune: true, rollout: {minReadySeconds: 0}, "+resources("type: package, params: {name: vault}",
			"name: fails, type: command, params: {unless: 'false', undo: 'true', command: "+script+"}")+"}")
		t.Log(h.keel(agent))
	}

	h.must("rm " + documents + "/x.yaml")
	t.Log(h.keel(agent))
	h.expect("diff -f "+documents, 0, "kept package vault")
}
