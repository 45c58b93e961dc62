package appliance

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/usedhost"
)

// TestSoakUsedHosts makes random changes to the spec of hosts in use. Each seed is one host, so a
// campaign resumes with -run 'TestSoakUsedHosts/seed=(7|8|9)$'.
func TestSoakUsedHosts(t *testing.T) {
	seeds := 1
	changes := 5

	if os.Getenv("KEEL_SOAK") != "" {
		seeds = 15
		changes = 20
	}

	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()

			c := newCampaign(t, uint64(seed))
			for range changes {
				c.step()
			}

			c.cutPowerBeforeConfirming()
		})
	}
}

// choices has the values that each part of a spec can take. "" leaves it out.
var choices = map[string][]string{
	"instance": {
		"", "instance: {hostname: web1}", "instance: {hostname: acme}", "instance: {hostname: db}",
		"instance: {hostname: mx, fqdn: mx.office.example}", "instance: {fqdn: acme.corp.example}",
		"instance: {hostname: shop, fqdn: www.example.org}",
	},
	"security": {
		"", "security: {alerts: skip}", "security: {alerts: ops@example.org}", "security: {alerts: oncall@example.net}",
		"security: {alerts: missing@acme.example}",
	},
	"locale": {"", "locale: {timezone: Asia/Tokyo}", "locale: {timezone: Europe/Lisbon, lang: C.UTF-8}"},
	"database": {
		"", "database: {server: {engine: mariadb, role: standalone}}", "database: {server: {engine: mariadb, role: primary}}",
		"database: {server: {engine: mariadb, role: replica, replication: {primary: {host: 192.0.2.9}}}}",
	},
	"monitor": {
		"", "monitor: {enabled: false}", monitored,
		"monitor: {enabled: true, checks: {disk: {warn: 98, critical: 99}}, notify: {webhook: {url: {file: /missing}}}}",
	},
	"overlays": {"overlays: {cache: disabled}", "overlays: {cache: enabled}"},
	"firewall": {"", "firewall: {enabled: true}", "firewall: {enabled: false}"},
}

// A user is the part of a spec about one account. Empty fields are not declared.
type user struct {
	shell  string
	groups string
	keys   string
}

// keepsLogin reports whether the declaration leaves the observer a shell.
func (u user) keepsLogin() bool {
	return u.shell != "/usr/sbin/nologin" && (u.keys == "" || strings.Contains(u.keys, "KEY"))
}

func (u user) String() string {
	var fields []string
	for name, value := range map[string]string{"shell": u.shell, "groups": u.groups, "authorized_keys": u.keys} {
		if value != "" {
			fields = append(fields, name+": "+value)
		}
	}

	slices.Sort(fields)
	return "{" + strings.Join(fields, ", ") + "}"
}

var userNames = []string{"admin", "ops", "root"}

// A campaign holds a host and its spec.
type campaign struct {
	host
	random    *rand.Rand
	parts     map[string]string
	users     map[string]user
	monitPage bool
	// logins has the users that the observer could log in as after the last step.
	logins map[string]bool
}

func newCampaign(t *testing.T, seed uint64) *campaign {
	c := &campaign{
		random: rand.New(rand.NewPCG(seed, 0)),
		parts:  map[string]string{"overlays": choices["overlays"][0]},
		users:  map[string]user{},
	}

	overlays := []usedhost.Overlay{usedhost.Admin, usedhost.Hosts, usedhost.Mail, usedhost.MariaDB}
	for _, optional := range []usedhost.Overlay{
		usedhost.RootLogin, usedhost.SSHAllowUsers, usedhost.SSHNoPAM, usedhost.SSHIPv4, usedhost.SSHSocket,
		usedhost.MonitWeb, usedhost.OtherFirewall,
	} {
		if c.random.IntN(2) == 0 {
			overlays = append(overlays, optional)
		}
	}

	t.Log(overlays)

	c.host = boot(t, overlays...)
	c.monitPage = slices.Contains(overlays, usedhost.MonitWeb)

	if c.random.IntN(2) == 0 { // a replica that was promoted with STOP SLAVE alone
		c.expect(`mariadb -e "CHANGE MASTER TO MASTER_HOST='192.0.2.9'"`, 0)
	}

	var err error
	c.logins, err = c.observe()
	c.must(err)

	return c
}

func (c *campaign) pick(values ...string) string { return values[c.random.IntN(len(values))] }

// mutate changes some parts of the spec, and returns it.
func (c *campaign) mutate() string {
	names := slices.Sorted(maps.Keys(choices))

	for range 1 + c.random.IntN(3) {
		if c.random.IntN(3) > 0 {
			name := c.pick(names...)
			c.parts[name] = c.pick(choices[name]...)
			continue
		}

		// No list has only a key that nobody holds: Keel cannot refuse that, and the watchdog's tests cover it.
		c.users[c.pick(userNames...)] = user{
			shell:  c.pick("", "/bin/bash", "/bin/sh", "/bin/sh", "/usr/sbin/nologin"),
			groups: c.pick("", "[]", "[sudo]", "[sudo, adm]", "[adm]"),
			keys:   c.pick("", "[]", "[KEY]", "[KEY, "+otherKey+"]", "["+otherKey+", KEY]"),
		}
	}

	spec := coreAppliance
	for _, name := range names {
		spec += c.parts[name] + "\n"
	}

	spec += "users:\n"
	for _, name := range slices.Sorted(maps.Keys(c.users)) {
		spec += fmt.Sprintf("  %s: %s\n", name, c.users[name])
	}

	return spec
}

// observe uses the host, and returns the users that can log in.
func (c *campaign) observe() (logins map[string]bool, err error) {
	logins = map[string]bool{}
	administered := false

	for _, name := range userNames {
		// On a stream of its own, the complaint of sudo could overtake the first line.
		const script = `exec 2>&1; echo in; { [ "$(id -u)" = 0 ] || sudo -n true; } && echo root`

		out, err := c.observer.Run(c.t.Context(), name, script)
		if err != nil && !usedhost.IsRefusal(err) {
			return logins, fmt.Errorf("%w\n%s", err, c.expect("journalctl -n 30", 0))
		}

		logins[name] = strings.HasPrefix(out, "in\n")
		administered = administered || strings.HasSuffix(out, "root\n")
	}

	if !administered {
		return logins, errors.New("nobody can log in and become root")
	}

	if c.monitPage {
		c.eventually(func() error { return c.observer.ViewMonit(c.t.Context()) }) // it closes during a reload
	}

	return logins, errors.Join(c.mail("root@acme.example"), c.observer.WriteRow(c.t.Context()))
}

// step makes one change. It checks the dry run, what the observer sees, and undo.
func (c *campaign) step() {
	spec := c.mutate()
	c.declare(spec)

	before := c.readFiles()
	plan, planCode := c.run(apply + " --dry-run")
	out, code := c.run(apply)
	after := c.readFiles()

	check := func(err error) {
		c.t.Helper()

		if err != nil {
			c.t.Fatalf("%v\n\nspec:\n%s\ndry run, exit %d:\n%s\napply, exit %d:\n%s", err, spec, planCode, plan, code, out)
		}
	}

	check(checkOutput(plan+out, planCode, code))
	check(before.checkPlan(plan, after))

	logins, err := c.observe()
	check(err)
	check(c.checkLogins(logins, code))

	if diff, diffCode := c.run("keel diff"); (diffCode == 0) != (code == 0) {
		check(fmt.Errorf("diff exits %d:\n%s", diffCode, diff))
	}

	if len(before.changed(after)) == 0 {
		c.t.Logf("exit %d, no change", code)
		return
	}

	check(c.undo(before))
	c.t.Logf("exit %d, %d paths changed and restored", code, len(before.changed(after)))

	if c.random.IntN(3) > 0 { // the next change starts from this one
		c.expect(apply, code)
		c.logins = logins
	}
}

func checkOutput(out string, planCode, code int) error {
	switch {
	case strings.Contains(out, "hunter2"):
		return errors.New("a secret is shown")
	case !slices.Contains([]int{0, 13, 16}, code), strings.Contains(out, ": failed: "):
		return errors.New("the spec is invalid, or a step failed")
	case planCode == 16 != (code == 16):
		return errors.New("the dry run and the apply disagree about what is refused")
	}

	return nil
}

// checkLogins returns an error if a login is lost that the spec has kept, or if one is missing after a success.
func (c *campaign) checkLogins(logins map[string]bool, code int) error {
	for _, name := range userNames {
		declared := c.users[name]
		promised := code == 0 && declared.keys != "" && declared.shell != ""

		if !logins[name] && declared.keepsLogin() && (c.logins[name] || promised) {
			return fmt.Errorf("%s cannot log in", name)
		}
		if logins[name] && !declared.keepsLogin() && code == 0 {
			return fmt.Errorf("%s can still log in", name)
		}
	}

	return nil
}

// undo returns an error unless keel undo restores the files, and the host works as before.
func (c *campaign) undo(before hostFiles) error {
	out, code := c.run("keel undo")
	if changed := before.changed(c.readFiles()); code != 0 || len(changed) > 0 {
		return fmt.Errorf("undo exits %d, and leaves %q:\n%s", code, changed, out)
	}

	logins, err := c.observe()
	if err == nil && !maps.Equal(logins, c.logins) {
		return fmt.Errorf("after undo, the logins are %v instead of %v", logins, c.logins)
	}

	return err
}

// cutPowerBeforeConfirming locks everybody out, and checks that the next boot lets them in again.
func (c *campaign) cutPowerBeforeConfirming() {
	c.declare("users: {admin: {groups: [], authorized_keys: []}, ops: {shell: /bin/false}, root: {authorized_keys: []}}")
	c.expect(apply+" --confirm-within 1h", 0, "not confirmed")
	c.must(c.Reboot(c.t.Context()))

	c.eventually(func() error {
		logins, err := c.observe()
		if err == nil && !maps.Equal(logins, c.logins) {
			return fmt.Errorf("the logins are %v instead of %v", logins, c.logins)
		}

		return err
	})
}
