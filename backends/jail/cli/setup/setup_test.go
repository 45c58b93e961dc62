package setup

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/agent"
	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func write(path, content string) { must.Do(os.WriteFile(path, []byte(content), 0o600)) }

// newServer keeps all its files in dir.
func newServer(t *testing.T) (s *server, dir string) {
	dir = t.TempDir()
	write(dir+"/keel.yaml", fmt.Sprintf("{controlplane: {state-dir: %s, network: routed}, jail-agent: {state-dir: %[1]s}}", dir))

	return &server{settings: must.Get(readSettings(dir + "/keel.yaml"))}, dir
}

func TestSettings_keepWhatOthersWrote(t *testing.T) {
	for before, want := range map[string]string{
		"":                          "a:\n  id: new\n",
		"# mine\n":                  "# mine\na:\n  id: new\n",
		"a:\nb: {x: 1}":             "a:\n  id: new\nb: {x: 1}\n",
		"a: {token: t, kept: 0s}\n": "a: {kept: 0s, id: new}\n",
		"a:\n  id: old # why\n":     "a:\n  id: new # why\n",
	} {
		path := t.TempDir() + "/keel.yaml"
		write(path, before)
		must.Do(must.Get(readSettings(path)).update(t.Context(), "a", map[string]any{"id": "new", "kept": "", "token": nil}))

		if diff := cmp.Diff(want, string(must.Get(os.ReadFile(path)))); diff != "" || must.Get(os.Stat(path)).Mode() != 0o600 {
			t.Errorf("%q has another mode, or differs (-want +got):\n%s", before, diff)
		}
	}

	must.Do(must.Get(readSettings(t.TempDir()+"/new/keel.yaml")).update(t.Context(), "a", nil))

	if _, err := readSettings(t.TempDir()); err == nil {
		t.Error("an unreadable file counts as empty")
	}
}

func TestInit_breaksNoCluster(t *testing.T) {
	s, dir := newServer(t)
	set := clusterSettings{ClusterCIDR: controlplane.DefaultClusterCIDR, ServiceCIDR: controlplane.DefaultServiceCIDR}
	credentials := clusterclient.Context{Servers: []string{"a:1"}, Credentials: must.Get(pki.NewCA(time.Now()))}

	expect := func(address, want string) {
		t.Helper()

		if got := fmt.Sprint(s.checkRepeatable(address, set)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	expect("a:1", "<nil>")
	must.Do(credentials.Save(t.Context(), dir+agent.CredentialsFile))
	expect("a:1", "keel cluster restore")
	must.Do(credentials.Save(t.Context(), s.operatorFile()))
	expect("a:1", "<nil>")
	expect("b:1", "cannot change")
	set.ClusterCIDR = "10.0.0.0/16"
	expect("a:1", "cannot change")
	write(dir+agent.CredentialsFile, "damaged")
	expect("a:1", "not a cluster context")
}

func TestRestore_replacesNothing(t *testing.T) {
	s, dir := newServer(t)
	key := dir + "/" + controlplane.SecretKeyFile

	old := httptest.NewTLSServer(nil)
	defer old.Close()

	var r restoration
	r.entry.Cluster = pki.Fingerprint(old.Certificate().Raw)
	r.Settings.Advertise = []string{old.Listener.Addr().String()}
	r.SecretKey = "restored"
	s.env.Args = []string{"192.0.2.1"}
	s.env.Out = io.Discard
	r.Records = map[string]json.RawMessage{state.MetaKey: state.Encode(state.Meta{Ranges: state.Ranges{Encrypted: true}})}

	for _, step := range []struct {
		change func()
		want   string
	}{
		{func() { must.Do(useEtcd(t.Context(), s, new(etcdSettings))) }, "still runs"},
		{func() { old.Close(); write(key, "another") }, "holds a different key"},
		{func() { must.Do(os.Remove(key)) }, "<nil>"},
		{func() {}, "not empty"},
	} {
		step.change()

		if got := fmt.Sprint(s.restore(t.Context(), r)); !strings.Contains(got, step.want) {
			t.Fatalf("got %s, want %s", got, step.want)
		}
	}

	if got := string(must.Get(os.ReadFile(key))); got != "restored" || must.Get(os.Stat(key)).Mode() != 0o600 {
		t.Errorf("the key is %q, or not private", got)
	}

	if must.Get(readSettings(s.settings.path)).text(controlPlaneSection, "network") != "wireguard" {
		t.Error("an old setting of this host would turn the encryption off")
	}

	if restored := must.Get(readSettings(s.settings.path)).sections[controlPlaneSection]; restored["store"] != nil || restored["etcd-endpoints"] != nil {
		t.Errorf("the settings still name etcd: %v", restored)
	}
}

func TestUseEtcd_keepsTheSettings(t *testing.T) {
	s, dir := newServer(t)
	s.env.Args = []string{"192.0.2.1", "2001:db8::2"}
	s.env.Out = io.Discard

	first := dir + "/first.yaml"
	if useEtcd(t.Context(), s, &etcdSettings{From: first}) == nil {
		t.Error("a missing file is accepted")
	}

	write(first, `{controlplane: {addr: ":8000", metrics-addr: "192.0.2.1:9", backup-credentials: /b}, jail-agent: {node-id: first}}`)
	must.Do(useEtcd(t.Context(), s, &etcdSettings{From: first}))

	saved := must.Get(readSettings(s.settings.path))

	for key, want := range map[string]string{
		"state-dir":          dir,
		"backup-credentials": "/b",
		"advertise-addr":     "[192.0.2.1:8000 [2001:db8::2]:8000]",
		"metrics-addr":       "<nil>",
	} {
		if got := fmt.Sprint(saved.sections[controlPlaneSection][key]); got != want {
			t.Errorf("%s is %s, want %s", key, got, want)
		}
	}

	if saved.text(agentSection, "node-id") == "first" {
		t.Error("this host has taken the name of the other")
	}
}

func TestConfirm_believesNoEarlierJoin(t *testing.T) {
	for name, want := range map[string]string{"a": "no control plane", "b": "already joined as the node a"} {
		node := candidate{nodeSettings: nodeSettings{NodeID: name}, controlPlane: "127.0.0.1:1"}

		if got := fmt.Sprint(confirm(t.Context(), clusterclient.Context{Name: "a"}, node)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestNetworkOf_keepsTheEncryptionOfThisHost(t *testing.T) {
	s, _ := newServer(t)
	s.settings.sections[controlPlaneSection]["network"] = "wireguard"

	if got := s.networkOf(restoration{}); got != "wireguard" {
		t.Errorf("got %q", got)
	}
}

func TestJoin_asksAgainBeforeItChangesSettings(t *testing.T) {
	s, dir := newServer(t)
	ca := must.Get(pki.NewCA(time.Now()))
	token := pki.Fingerprint(ca.Issuer()) + ".secret"

	joined := clusterclient.Context{Name: "a", Servers: []string{"127.0.0.1:1"}, Credentials: ca, Token: pki.Fingerprint([]byte(token))}
	must.Do(joined.Save(t.Context(), dir+agent.CredentialsFile))

	s.settings.path = dir + "/keel.yaml/unwritable" // so that no service is started in any case

	err := s.join(t.Context(), candidate{nodeSettings: nodeSettings{NodeID: "b"}, controlPlane: "127.0.0.1:1"}, token)
	if !strings.Contains(fmt.Sprint(err), "already joined as the node a") {
		t.Errorf("got %v", err)
	}
}
