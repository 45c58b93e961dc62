package hosts

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/usedhost"
)

// webhook appends the first line and the body of each request to /requests.
const webhook = `read -r request
while read -r header && [ ${#header} -gt 1 ]; do
	case $header in Content-Length:*) length=$(echo "$header" | tr -dc 0-9) ;; esac
done
printf '%s\n' "$request $(head -c "${length:-0}")" >>/requests
printf 'HTTP/1.1 204 No Content\r\n\r\n'
`

// TestAlerts has a real Postfix, which relays to the observer, and a webhook on loopback.
func TestAlerts(t *testing.T) {
	t.Parallel()

	h := bootHost(t, usedhost.Mail)
	h.write("/etc/app.conf", ":")
	h.startApp()

	for _, unit := range []string{"keel-alert.service", "keel-alert.timer"} {
		h.write("/etc/systemd/system/"+unit, string(must.Get(os.ReadFile("../../deploy/systemd/"+unit))))
	}

	h.write("/etc/keel/keel.yaml", "apply: {stability-window: 300ms}\n")

	guide := doctest.Section(t, "docs/monitoring.md", "Turn alerts on")
	guide.Check(t, h.must(guide.Script()+"\nsystemctl stop keel-alert.timer"))

	const ops = "ops@example.org"

	must.NoError(t, h.observer.AwaitRelayed(t.Context(), ops, "This channel works"))

	h.write("/srv/webhook", webhook)
	h.write("/etc/systemd/system/webhook.service", "[Service]\nExecStart=socat TCP-LISTEN:9000,bind=127.0.0.1,reuseaddr,fork 'EXEC:sh /srv/webhook'\n")
	h.must(`sed -i 's|mail: ` + ops + `|&, webhook: /etc/keel/url, ping: "http://127.0.0.1:9000/ping"|' /etc/keel/keel.yaml
		(umask 077; echo http://127.0.0.1:9000/hunter2 >/etc/keel/url)`)

	startWebhook := func() {
		h.must("systemctl start webhook")
		h.await("socat -u /dev/null TCP:127.0.0.1:9000")
	}

	// expect runs the service twice, and counts the messages with a text so far.
	expect := func(text string, mails, posts int) {
		t.Helper()

		h.must("systemctl start keel-alert; systemctl start keel-alert")
		h.await("mailq | grep empty")

		if m, p := h.observer.Relayed(ops, text), strings.Count(h.must("grep -sv /ping /requests | sed 's/\"text.*//'"), text); m != mails || p != posts {
			t.Fatalf("%q is in %d mails and %d posts, want %d and %d:\n%s", text, m, p, mails, posts, h.read("/requests"))
		}
	}

	pings := func() int { return strings.Count(h.read("/requests"), "GET /ping") }

	startWebhook()
	expect("acme: ", 1, 0) // the test

	if pings() != 2 {
		t.Errorf("%d pings", pings())
	}

	h.expect("alert", 0)

	t.Log("A reboot that has just become necessary is no news, but a rollback is.")
	h.must("touch /run/reboot-required")
	h.expect("apply -f "+h.declare("x", "{services: [app], "+file("/etc/app.conf", "exit 1")+"}"), 16)
	expect("acme: Change 1 of x: rolled back", 1, 1)
	expect("Reboot", 0, 0)
	h.must("grep 'unit failed.*keel history 1' /requests; rm /run/reboot-required")

	t.Log("The problem ends while the webhook is down.")
	h.must("systemctl stop webhook")
	h.expect("apply -f "+h.declare("x", "{services: [app], "+file("/etc/app.conf", "true")+"}"), 0)
	expect("ended: Change 1 of x", 1, 0)
	expect("acme: Alerts are not delivered by webhook", 1, 0)

	if out := h.expect("status", 14, "connection refused") + h.must("journalctl -u keel-alert"); strings.Contains(out, "hunter2") {
		t.Errorf("the URL is shown:\n%s", out)
	}

	startWebhook()
	expect("ended: Change 1 of x", 1, 1)
	h.expect("status", 0)

	t.Log("A declared service crashes. Stopping it is no problem.")
	h.must("systemctl add-wants multi-user.target app; systemctl stop app; keel status; systemctl start app; systemctl kill -s KILL app")
	h.await("systemctl is-failed app")
	expect("acme: Service app.service has failed", 1, 1)
	h.must("systemctl restart app")
	expect("ended: Service app.service has failed", 1, 1)

	t.Log("Drift is a problem on request.")
	h.must("sed -i 's|mail: |drift: " + documents + ", &|' /etc/keel/keel.yaml; echo secret >/etc/app.conf")
	expect("acme: The host differs from "+documents+": x", 1, 1)
	h.declare("motd", "{"+file("/etc/motd", "secret")+"}")
	expect("acme: The host differs from "+documents+": motd", 1, 1)
	h.must("! grep secret /requests")
}
