package e2e

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/parts"
)

// write replaces a file of the agent's ServiceAccount.
func (a *agent) write(name, text string) {
	a.Helper()
	if err := os.WriteFile(filepath.Join(a.account, name), []byte(text), 0o600); err != nil {
		a.Fatal(err)
	}
}

// refused waits until the agent reports in its log and its probe why it is not ready.
// The log must do so once.
func (a *agent) refused(what string, words ...string) {
	a.Helper()
	await.Until(a.T, a.node+" reports why it is not ready", func() bool {
		code, text := a.ready()
		return code == http.StatusServiceUnavailable && contains(text, words) && len(a.output.lines(append(words, "level=ERROR")...)) > 0 || a.ended()
	})
	lines := a.output.lines(append(words, what)...)
	_, text := a.ready()
	a.narrate("%s: readyz: %s\n%s", a.node, text, strings.Join(a.output.lines("level=ERROR"), "\n"))
	if a.ended() || len(lines) != 1 {
		a.Errorf("%s: exited: %t; %d log lines with %s, want once\n%s", a.node, a.ended(), len(lines), what, a.output)
	}
	if code, text := a.get("health-addr", "/healthz"); code != http.StatusOK {
		a.Errorf("%s: healthz is %d %s: the kubelet would kill it", a.node, code, text)
	}
}

func contains(text string, words []string) bool {
	for _, w := range words {
		if !strings.Contains(text, w) {
			return false
		}
	}
	return true
}

// An agent with invalid access reports it, and continues without a restart once the
// access is fixed.
func TestKube_badAccess(t *testing.T) {
	c := newCluster(t)
	c.apply("access", fileSpec("/etc/access", "{{ .Node.Name }}"))
	foreign := httptest.NewTLSServer(nil)
	defer foreign.Close()
	authority := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: foreign.Certificate().Raw}))
	tests := []struct {
		node    string
		bad     func(a *agent)
		what    string // name of the case
		want    []string
		fix     func(a *agent)
		unready bool // not fixed in this test
	}{
		{
			node: "garbage-1",
			bad:  func(a *agent) { a.write("token", "garbage") },
			what: "resource=nodeconfigs", want: []string{"does not accept the agent's token"},
			fix: func(a *agent) { a.write("token", c.NodeToken(c, system, account, a.node)) },
		},
		{
			node: "expired-1",
			bad: func(a *agent) { // with its pod
				c.kubectl("", "delete", "pods", "-n", system, "--field-selector", "spec.nodeName="+a.node, "--grace-period=0", "--force")
			},
			what: "resource=nodeconfigs", want: []string{"does not accept the agent's token", "has expired"},
			fix: func(a *agent) { a.write("token", c.NodeToken(c, system, account, a.node)) },
		},
		{
			node: "foreign-1",
			bad:  func(a *agent) { a.write("ca.crt", authority) },
			what: "resource=nodeconfigs", want: []string{"certificate is not signed by the agent's configured CA"},
			unready: true, // client-go reads it again every 5 minutes
		},
		{
			node: "absent-1",
			bad:  func(a *agent) { c.kubectl("", "delete", "node", a.node) },
			what: "failed to collect facts", want: []string{"no Node absent-1 in the cluster: check --node-name"},
			fix: func(a *agent) { c.node(a.node, nil) },
		},
	}
	agents := make([]*agent, len(tests))
	for i, tt := range tests {
		c.node(tt.node, nil)
		agents[i] = c.agent(tt.node, nil, parts.Debian(t))
		tt.bad(agents[i])
		agents[i].start()
	}
	for i, tt := range tests {
		a := agents[i]
		a.refused(tt.what, tt.want...)
		if got := a.on("etc/access"); got != "" {
			t.Errorf("%s: it keeps a machine without knowing what for: %q", a.node, got)
		}
		if !tt.unready {
			tt.fix(a)
		}
	}
	for i, tt := range tests {
		a := agents[i]
		if !tt.unready {
			a.awaitReady()
			await.Until(t, a.node+" is kept", func() bool { return a.on("etc/access") == a.node+"\n" && c.succeeded("access", a.node) })
		}
		if err := a.stop(); err != nil {
			t.Errorf("%s exited with %v\n%s", a.node, err, a.output)
		}
	}
}

// Something is not installed, or was removed by an administrator.
func TestKube_missingCRDsAndPermissions(t *testing.T) {
	c := newCluster(t)
	c.node("rights-1", nil)
	install := func() {
		c.kubectl("", "apply", "-k", "../../deploy/kubernetes")
		c.kubectl("", "wait", "--for=condition=Established", "--timeout=60s", "crd/nodeconfigs.keel.tlspu.io")
	}
	defer func() {
		if t.Failed() {
			install()
		}
	}()
	a := c.agent("rights-1", nil, parts.Debian(t))

	c.kubectl("", "delete", "crd", "nodeconfigs.keel.tlspu.io")
	a.start()
	a.refused("resource=nodeconfigs", "read nodeconfigs: resource not found; install the CRDs of this Keel version:")
	install()
	a.awaitReady()
	c.apply("rights", fileSpec("/etc/rights", "one"))
	await.Until(t, "it is applied", func() bool { return c.succeeded("rights", "rights-1") })

	// The agent keeps running, but cannot report its result.
	c.kubectl("", "delete", "clusterrolebinding", "keel-node-agent")
	c.edit("rights", object{"params": object{"content": "two\n"}})
	await.Until(t, "the edit is made", func() bool { return a.on("etc/rights") == "two\n" })
	await.Until(t, "the missing permission is logged", func() bool {
		return len(a.output.lines("failed to send statuses", "give the agent's ServiceAccount patch on nodeconfigs/status")) == 1
	})
	if err := a.stop(); err != nil {
		t.Errorf("the agent exited with %v\n%s", err, a.output)
	}
	a.start()
	a.refused("resource=nodeconfigs", "nodeconfigs.keel.tlspu.io is forbidden", "give the agent's ServiceAccount get, list and watch on nodeconfigs")
	install()
	a.awaitReady()
	await.Until(t, "its status is reported", func() bool { return c.succeeded("rights", "rights-1") })
	if err := a.stop(); err != nil {
		t.Errorf("the agent exited with %v\n%s", err, a.output)
	}
}

// During an outage of the API server everything known is still managed. The statuses
// follow afterwards.
func TestKube_outage(t *testing.T) {
	c := newCluster(t)
	h := bootWeb(t, "outage-1", "web")
	c.node("outage-1", nil)
	c.node("outage-2", nil)
	c.apply("outage", strings.ReplaceAll(webSpec, "VERSION", "1"))
	c.kubectl("", "create", "configmap", "-n", system, "outage", "--from-literal=text=known")
	defer c.kubectl("", "delete", "configmap", "-n", system, "outage")
	c.apply("outage-data", fileSpec("/etc/data", "{{ .ConfigMaps.it.text }}")+"  configMaps: [{namespace: keel-system, name: outage, as: it}]\n")
	a, other := c.agent("outage-1", h.Host, ""), c.agent("outage-2", nil, parts.Debian(t))
	for _, a := range []*agent{a, other} {
		a.start()
		a.awaitReady()
	}
	await.Until(t, "it is applied", func() bool { return c.succeeded("outage", "outage-1") && c.succeeded("outage-data", "outage-1") })
	before, starts := c.nodeConfig("outage").Status.Nodes["outage-1"], len(h.starts("web"))

	c.API.Stop()
	defer func() {
		if err := c.API.Start(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	h.Exec(t, "sh", "-c", "echo by hand >/etc/web.conf")
	a.refused("resource=nodeconfigs", "read nodeconfigs:")
	await.Until(t, "the service is restarted without an API server", func() bool { return len(h.starts("web")) > starts })
	if err := other.stop(); err != nil {
		t.Errorf("an agent that was stopped in an outage exited with %v\n%s", err, other.output)
	}
	if err := c.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	a.awaitReady()
	await.Until(t, "the status follows", func() bool {
		s := c.nodeConfig("outage").Status.Nodes["outage-1"]
		return s.LastRunTime.After(before.LastRunTime.Time) && s.Changed
	})
	if got := h.read("/run/web.running"); got != "version 1" || len(h.starts("web")) != starts+1 {
		t.Errorf("the service runs with %q and was started %d times, want %d", got, len(h.starts("web")), starts+1)
	}
	if n := len(a.output.lines("API server reads recovered", "resource=nodeconfigs")); n != 1 {
		t.Errorf("the recovery was logged %d times\n%s", n, a.output)
	}
	c.narrate("%s", a.output)
	if err := a.stop(); err != nil {
		t.Errorf("the agent exited with %v", err)
	}
	// Neither an outage nor a starting server changes a result.
	if bad := a.output.lines("run failed"); len(bad) > 0 {
		t.Errorf("the outage made errors of what was known:\n%s", strings.Join(bad, "\n"))
	}
}
