package appliance

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/usedhost"
)

const (
	apply = "keel spec apply --system-only"

	// coreAppliance selects the appliance in testdata.
	coreAppliance = "appliance: {name: core}\ninstallation: {mode: cloud_advanced}\n"
	// monitored has durations that Monit can count with a cycle of one second.
	monitored = `monitor:
  enabled: true
  notify: {webhook: {url: "https://alerts.example.org/hunter2"}}
  checks: {memory: {for_minutes: 1}, swap: {for_minutes: 1}, cpu: {for_minutes: 1}, load_per_core: {for_minutes: 1}}
`
	// otherKey belongs to nobody.
	otherKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB other"
)

// A host is a booted Debian named acme, with Keel and an observer.
type host struct {
	*machine.Host
	t        *testing.T
	observer *usedhost.Observer
}

func boot(t *testing.T, overlays ...usedhost.Overlay) host {
	t.Helper()

	h := bootRoot(t, "services-root", "")
	h.observer.Prepare(t, h.Host, overlays...)

	return h
}

// bootRoot boots a part after a script has run in its root.
func bootRoot(t *testing.T, part, script string) host {
	t.Helper()
	parts.Need(t, "root", part)

	const install = `cp -R testdata/catalog "$0/usr/share/keel"
		install -D ../../docs/examples/appliance/catalog/overlays/cache.yaml "$0/usr/share/keel/overlays/cache.yaml"
		cp ../../deploy/systemd/keel-spec-check.* "$0/etc/systemd/system"
		cd "$0"
		echo 'nameserver 127.0.0.1' >etc/resolv.conf # fails at once
		mkdir etc/keel
		echo 'spec-apply: {stability-window: 100ms}' >etc/keel/keel.yaml
	`

	booted := machine.Boot(t, machine.Options{
		Name:  "acme",
		Root:  part,
		Links: map[string]string{"usr/bin/keel": parts.Keel(t) + "/keel"},
		Prepare: func(root string) error {
			if out, err := exec.Command("sh", "-ec", install+script, root).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}

			return nil
		},
	})

	return host{Host: booted, t: t, observer: usedhost.Watch(t, booted)}
}

// declare writes the instance spec. KEY stands for the observer's key.
func (h host) declare(spec string) {
	h.t.Helper()

	text := "version: 1\n" + strings.ReplaceAll(spec, "KEY", h.observer.Key())
	h.must(os.WriteFile(h.Root()+"/etc/keel/instance.yaml", []byte(text), 0o600))
}

// run runs a script on the console, and returns its output and exit code.
func (h host) run(script string) (out string, code int) {
	h.t.Helper()

	out = h.Exec(h.t, "sh", "-c", `sh -ec "$0" 2>&1; printf '\n%s' $?`, script)
	last := strings.LastIndex(out, "\n")
	code, _ = strconv.Atoi(out[last+1:])

	return out[:last], code
}

// expect runs a script, and checks its exit code and parts of its output.
func (h host) expect(script string, code int, want ...string) string {
	h.t.Helper()

	out, got := h.run(script)
	if got != code {
		h.t.Fatalf("%s: exit %d, want %d:\n%s", script, got, code, out)
	}

	for _, text := range want {
		if !strings.Contains(out, text) {
			h.t.Fatalf("%s: want %q in:\n%s", script, text, out)
		}
	}

	if strings.Contains(script, "keel ") && strings.Contains(out, "hunter2") {
		h.t.Fatalf("%s shows a secret:\n%s", script, out)
	}

	return out
}

// converge applies the spec, and checks that diff agrees.
func (h host) converge(want ...string) {
	h.t.Helper()
	h.expect(apply+"; keel diff", 0, want...)
}

func (h host) must(err error) {
	h.t.Helper()

	if err != nil {
		h.t.Fatal(err)
	}
}

// eventually waits until a check passes.
func (h host) eventually(check func() error) {
	h.t.Helper()

	await.Success(h.t, check)
}

// await waits until a script succeeds.
func (h host) await(script string) {
	h.t.Helper()

	h.eventually(func() error {
		if out, code := h.run(script); code != 0 {
			return fmt.Errorf("%s: exit %d: %s", script, code, out)
		}

		return nil
	})
}

// administer returns an error unless the observer can log in and become root.
func (h host) administer(user string) error { return h.observer.Administer(h.t.Context(), user) }

// mail returns an error unless a message from the observer is delivered.
func (h host) mail(to string) error {
	_, err := h.observer.SendMail(h.t.Context(), h.Host, to)
	return err
}
