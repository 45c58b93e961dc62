package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/usedhost"
)

// The tests in this file use documents without any optional setting, such as rollout, validate or mode.

const (
	nginxSite  = "/etc/nginx/conf.d/site.conf"
	appUnit    = "/etc/systemd/system/app.service"
	badNginx   = "client_max_body_size 10m\n"
	goodNginx  = "client_max_body_size 10m;\n"
	failing    = "type: file, params: {path: /etc/motd, content: x, owner: none}"
	nginxStart = "systemctl show -p InvocationID nginx"
)

// A consumer is a program that reads what Keel writes, with a client that knows nothing of Keel.
type consumer struct{ unit, client string }

func consumers() map[string]consumer {
	return map[string]consumer{
		"nginx":    {"nginx", "curl -fs http://127.0.0.1/"},
		"apache":   {"apache2", "curl -fs http://127.0.0.1:8080/"},
		"haproxy":  {"haproxy", "curl -fs http://127.0.0.1:8081/"},
		"postgres": {"postgresql@$(ls /etc/postgresql)-main", "cd /; runuser -u postgres -- psql -c 'select 1'"},
		"nftables": {"nftables", "nft list table inet filter"},
		"app":      {"app", "systemctl is-active app"},
		"ssh":      {"ssh", "sshd -t"},
		"apt":      {"", "apt-get check"},
		"fstab":    {"", `unshare --mount mount -a -o X-mount.mkdir -t nocifs,ext4`},

		"nginx as a proxy":   {"nginx", "curl -fs http://127.0.0.1:8082/"},
		"apache as a proxy":  {"apache2", "curl -fs http://127.0.0.1:8080/shop"},
		"haproxy as a proxy": {"haproxy", "curl -fs http://127.0.0.1:8083/"},
	}
}

// bootWebHost returns a host on which nginx and the service app run.
func bootWebHost(t *testing.T) *host { return bootWebRoot(t, "server-root") }

func bootWebRoot(t *testing.T, root string, packages ...string) *host {
	h := bootRoot(t, root, usedhost.Hosts)

	h.write("/etc/app.conf", ":")
	h.startApp()
	h.must("DEBIAN_FRONTEND=noninteractive apt-get -qy install --no-install-recommends nginx " + strings.Join(packages, " "))

	return h
}

// expectServes checks that a consumer works now, and after its next restart.
func (h *host) expectServes(name string) {
	h.t.Helper()

	c := consumers()[name]
	h.await(c.client)

	if c.unit != "" {
		h.must("systemctl reset-failed; systemctl restart " + c.unit)
		h.await(c.client)
	}
}

func lineIn(path, line string) string {
	return fmt.Sprintf("type: line, params: {path: %s, line: %q}", path, line)
}

func absent(path string) string { return "type: file, params: {ensure: absent, path: " + path + "}" }

func TestDefaults_holdNothingElseAgainstAChange(t *testing.T) {
	t.Parallel()

	h := bootWebHost(t)
	apply := func(spec string) string { return "apply -f " + h.declare("x", "{"+spec+"}") }

	t.Log("The file has its own validate command, or the user turns the tests off.")
	h.expect(apply("type: file, params: {path: "+nginxSite+", content: include /none;, validate: 'true %s'}"), 0)
	h.expect("undo", 0)
	h.expect(apply(file(nginxSite, badNginx))+" --skip-rollout", 0)

	t.Log("A broken file was there before.")
	h.expect(apply(file("/etc/nginx/conf.d/other.conf", "gzip_vary on;")), 0)
	h.must("rm " + nginxSite)

	t.Log("Two documents are valid only together.")
	h.declare("x", "{reload: [nginx], "+file(nginxSite, "include /etc/nginx/b;")+"}")
	h.declare("z", "{"+file("/etc/nginx/b", goodNginx)+"}")
	h.expect("apply -f "+documents, 0)

	t.Log("The service was down before, so its restart stays pending.")
	h.must("echo exit 1 >/etc/app.conf; systemctl restart app || true")
	h.await("systemctl is-failed app")

	if out := h.expect(apply("services: [app], "+file("/etc/app.conf", "exit 2")), 16); strings.Contains(out, "rolled back") {
		t.Errorf("got %s", out)
	}

	t.Log("The document retires the program.")
	h.expect(apply(resources("type: service, params: {unit: nginx, active: 'false', enabled: 'false'}", absent("/etc/nginx/nginx.conf"))), 0)
}

func TestDefaults_documentsThatShareAProgram(t *testing.T) {
	t.Parallel()

	h := bootWebHost(t)
	started := h.must(nginxStart)

	h.declare("a", "{services: [nginx], "+file("/etc/nginx/conf.d/a.conf", "gzip_vary on;")+"}")
	h.declare("b", "{"+file(nginxSite, badNginx)+"}")
	h.declare("c", "{"+file("/etc/motd", "unrelated")+"}")

	for _, line := range []string{"apply -f " + documents, agent} {
		h.expect(line, 16, "applied together: a, b")
		h.must("test ! -e /etc/nginx/conf.d/a.conf -a ! -e " + nginxSite + "; grep unrelated /etc/motd")
	}

	if h.must(nginxStart) != started {
		t.Error("nginx was restarted")
	}

	t.Log("The document that lists no unit passes the test, but makes the restart fail.")
	h.declare("b", "{"+file(nginxSite, "server { listen 192.0.2.1:22; }")+"}")
	h.expect("apply -f "+documents, 16, "rolled back: ", "applied together: a, b")
	h.expectServes("nginx")

	t.Log("Pruning removes what another document needs.")
	h.declare("b", "{prune: true, "+file("/etc/nginx/b", goodNginx)+"}")
	h.declare("a", "{reload: [nginx], "+file(nginxSite, "include /etc/nginx/b;")+"}")
	h.expect("apply -f "+documents, 0)
	h.expect("node prune b", 16, "rolled back: nginx rejects")
	h.expectServes("nginx")
}

func TestDefaults_anAgentCausesOneOutage(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.write("/etc/app.conf", ":")
	h.startApp()

	h.declare("x", "{services: [app], "+file("/etc/app.conf", "echo crash >>/starts; exit 1")+"}")
	h.must("systemd-run -p StandardError=append:/agent.log keel node-agent --source=dir --host-root / --log-level debug --config-dir " + documents)

	h.await("test $(grep -sc 'rolled back' /agent.log) -ge 3") // the first run, and two retries
	h.must("test $(wc -l </starts) = 1; grep -x : /etc/app.conf; systemctl is-active app")

	h.declare("x", "{services: [app], "+file("/etc/app.conf", "touch /corrected")+"}")
	h.await("test -e /corrected && systemctl is-active app")
}

func TestDefaults_killedBeforeTheVerdict(t *testing.T) {
	t.Parallel()

	h := bootWebHost(t)

	// kill ends the keel process of this host, the first time that it runs.
	const kill = "test -e /killed || { touch /killed; kill -KILL $(cat /keel.pid); }"

	killer := fmt.Sprintf("name: kill, type: command, params: {command: %q, creates: /killed, undo: 'true'}", kill)
	crashing := file("/etc/app.conf", "exit 1")

	for _, tt := range []struct{ name, consumer, first, second, want string }{
		{name: "before the test", consumer: "nginx", first: resources(file(nginxSite, badNginx), killer), want: "nginx rejects"},
		{name: "before the test and the restart", consumer: "nginx", first: "services: [nginx], " + resources(file(nginxSite, badNginx), killer), want: "nginx rejects"},
		{name: "with another mistake next", consumer: "nginx", first: resources(file(nginxSite, badNginx), killer), second: file(nginxSite, "typo;"), want: "nginx rejects"},
		{name: "before the test of sshd", consumer: "app", first: resources(file(allowUsers, "MaxAuthTries 1O\n"), killer), want: "sshd rejects"},
		{name: "before the restart", consumer: "app", first: "services: [app], " + resources(crashing, killer), want: "unit failed"},
		{name: "during the restart", consumer: "app", first: "services: [app], " + file("/etc/app.conf", kill+"; exit 1"), want: "unit failed"},
		{name: "a failure before the restart", consumer: "app", first: "services: [app], " + resources(crashing, failing), second: "services: [app], " + crashing, want: "unit failed"},
		{name: "a correct change", consumer: "nginx", first: "reload: [nginx], " + resources(file(nginxSite, goodNginx), killer)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h.t = t
			apply := "apply -f " + h.declare("x", "{"+tt.first+"}")

			out, code := h.sh("rm -f /killed; echo $$ >/keel.pid; exec keel " + apply)
			if code == 0 || strings.Contains(out, "rolled back") {
				t.Fatalf("the first run reached a verdict: exit %d\n%s", code, out)
			}

			if tt.second != "" {
				h.declare("x", "{"+tt.second+"}")
			}

			if tt.want == "" {
				h.expect(apply, 0)
			} else {
				h.expect(apply, 16, "rolled back: ", tt.want)
				h.must("test ! -e " + nginxSite + "; grep -x : /etc/app.conf; sshd -t")
			}

			h.expectServes(tt.consumer)
			h.must(`test -z "$(ls /var/lib/keel/baselines)" -a -z "$(keel node restarts | grep app)"`)
		})
	}
}

func TestDefaults_aSocketKeepsListening(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	socket := func(address string) string { return "[Socket]\nAccept=yes\nListenStream=" + address + "\n" }
	declare := func(address string) string {
		return h.declare("x", "{"+file("/etc/systemd/system/echo.socket", socket(address))+"}")
	}

	const answers = "socat -u %s - | grep hello"

	h.write("/etc/systemd/system/echo@.service", "[Service]\nExecStart=echo hello\nStandardOutput=socket\n")
	h.expect("apply -f "+declare("7001"), 0)
	h.must("systemctl start echo.socket")

	h.expect("apply -f "+declare("7OO1"), 16, "rolled back: ", "bad setting")
	h.must(fmt.Sprintf(answers, "TCP:127.0.0.1:7001"))

	h.expect("apply --skip-rollout -f "+declare("7OO1"), 16)

	for _, step := range [][2]string{{"7001", "TCP:127.0.0.1:7001"}, {"127.0.0.1:7002", "TCP:127.0.0.1:7002"}, {"/run/echo+1", "UNIX:/run/echo+1"}} {
		h.expect("apply -f "+declare(step[0]), 0)
		h.must(fmt.Sprintf(answers, step[1]))
		h.expect("diff -f "+declare(step[0]), 0)
	}

	t.Log("Somebody else closes the socket.")
	h.write("/etc/systemd/system/echo.socket", socket("7003"))
	h.must("systemctl daemon-reload")

	if out, code := h.keel("diff -f " + declare("7003")); code == 0 || !strings.Contains(out, "not listening") {
		t.Errorf("keel diff exits with %d:\n%s", code, out)
	}

	t.Log("The sockets of a healthy host have no defect.")
	h.must("systemctl restart echo.socket")

	sockets := strings.Fields(h.must("systemctl list-units --type=socket --state=listening --plain --no-legend | cut -d' ' -f1"))
	h.expect("diff -f "+h.declare("x", "{services: ["+strings.Join(sockets, ", ")+"], type: directory, params: {path: /etc}}"), 0)
}

func TestDefaults_pruningAdmitsNobody(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.must("useradd -m dana")
	h.setKey("dana", 1)

	apply := func(resources string) {
		h.expect("apply -f "+h.declare("x", "{prune: true, reload: [ssh], "+resources+"}"), 0)
	}
	expectDana := func(want bool) {
		t.Helper()

		if got := h.admits(login{user: "dana", key: 1}); got != want {
			t.Fatalf("dana logs in: %t", got)
		}
	}

	const nothing = "type: directory, params: {path: /srv}"

	apply(resources(file(allowUsers, "AllowUsers admin\n"), file("/etc/ssh/sshd_config.d/limits.conf", "MaxAuthTries 4\n")))
	apply(nothing)
	expectDana(false)
	h.must("test ! -e /etc/ssh/sshd_config.d/limits.conf")
	h.expect("status", 14, allowUsers, "ensure: absent")

	apply(absent(allowUsers))
	expectDana(true)
	h.expect("status", 0)

	t.Log("A line that is replaced is pruned.")
	apply(lineIn("/etc/ssh/sshd_config", "AllowUsers admin dana"))
	h.must("rm -f " + allowUsers) // pruning its absence has restored it
	apply(lineIn("/etc/ssh/sshd_config", "AllowUsers admin"))
	expectDana(false)
	h.expect("status", 0)

	apply(nothing)
	expectDana(false)
	h.expect("status", 14, "keel node prune --keep x")
	h.expect("node prune --keep x", 0)
	h.expect("status", 0)
}
