package agent

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
)

// A node is a member of a cluster with three jails. Each jail has the volume NAME-data.
//
//   - ours belongs to the host.
//   - theirs belongs to the cluster.
//   - former belongs to a cluster that the node has left.
//
// The volume idle-data belongs to the host, and its jail has been deleted.
type node struct {
	*apiFixture

	cluster string
}

func newNode(t *testing.T) node {
	n := node{apiFixture: newAPIFixture(t, true)}

	ca, err := pki.NewCA(time.Now())
	n.must(err)

	n.cluster = pki.Fingerprint(ca.Issuer())

	n.api.member, err = member.New(member.Options{
		Client:    clusterclient.New(clusterclient.Context{Credentials: ca}, "", 0),
		StateFile: t.TempDir() + "/state",
	})
	n.must(err)

	n.must(n.apply(doc("ours", 5), ""))
	n.must(n.apply(doc("theirs", 6), n.cluster))
	n.must(n.apply(doc("former", 7), "another cluster"))
	n.must(n.apply(doc("idle", 8), ""))
	n.gives(jailapi.DeleteJail, "idle", "", http.StatusOK, "")

	return n
}

// apply applies a jail for a cluster, or for the host if cluster is empty.
func (n node) apply(text, cluster string) error {
	name, _, _ := strings.Cut(strings.SplitN(text, "{name: ", 2)[1], "}")

	j, err := readJail(name, []byte(text))
	n.must(err)

	if cluster != "" {
		j.Metadata.Labels = map[string]string{clusterapi.ClusterLabel: cluster, clusterapi.GenerationLabel: "1"}
	}

	_, err = n.api.manager.Apply(n.Context(), j, false)

	return err
}

// serve passes a request through the listener of a role. The role "root" stands for the agent's socket.
func (n node) serve(handlers map[string]handler, role, pattern, name string, body io.Reader) *httptest.ResponseRecorder {
	method, path := jailapi.Expand(pattern, name)
	r := httptest.NewRequestWithContext(n.Context(), method, "https://node"+path, body)

	r.TLS.VerifiedChains = [][]*x509.Certificate{{{
		Subject:   pkix.Name{Organization: []string{role}},
		PublicKey: pki.NewKey().Public(),
		NotAfter:  time.Now().Add(time.Hour),
	}}}

	listener := n.api.remote
	if role == "root" {
		listener = n.api.local
	}

	w := httptest.NewRecorder()
	listener(handlers).ServeHTTP(deadlineRecorder{w}, r)

	return w
}

// reaches reports whether a request gets as far as its handler.
func (n node) reaches(role, pattern, name string) (reached bool) {
	handlers := map[string]handler{pattern: func(http.ResponseWriter, *http.Request) error {
		reached = true
		return nil
	}}

	n.serve(handlers, role, pattern, name, nil)

	return reached
}

func TestAccess_everyEndpointForEveryCaller(t *testing.T) {
	n := newNode(t)

	roles := map[string]jailapi.Callers{
		"root":                      jailapi.Local,
		clusterapi.RoleControlPlane: jailapi.ControlPlane,
		clusterapi.RoleNode:         jailapi.MoveTarget,
		clusterapi.RoleOperator:     0, // a node serves these two nothing
		clusterapi.RoleViewer:       0,
	}

	// Whether the cluster owns each object, by the first segment of the path.
	objects := map[string]map[string]bool{
		"jails":   {"ours": false, "theirs": true, "former": false},
		"volumes": {"ours-data": false, "theirs-data": true, "idle-data": false},
	}

	for _, e := range jailapi.Endpoints() {
		collection := strings.Split(e.Pattern, "/")[1]

		if !strings.Contains(e.Pattern, "{") || e.Pattern == jailapi.PrepareJail {
			continue // see the tests below
		}

		reachesNodesRemotely := e.Allows(jailapi.ControlPlane | jailapi.MoveTarget)
		if objects[collection] == nil && reachesNodesRemotely && e.Pattern != jailapi.ResolveImage {
			t.Errorf("%s names a new kind of object: decide who owns those", e.Pattern)
		}

		for role, callers := range roles {
			for name, isClusters := range objects[collection] {
				mayTouch := isClusters
				if role == "root" {
					mayTouch = !isClusters || e.Pattern != jailapi.DeleteJail
				}

				if got, want := n.reaches(role, e.Pattern, name), e.Allows(callers) && mayTouch; got != want {
					t.Errorf("%s for %s as %s: reaches its handler = %t, want %t", e.Pattern, name, role, got, want)
				}
			}
		}
	}
}

func TestAccess_listsShowTheControlPlaneNoJailOfTheHost(t *testing.T) {
	n := newNode(t)
	handlers := n.api.handlers(t.Context())

	for _, pattern := range []string{jailapi.GetJails, jailapi.GetUsage} {
		for role, seesAll := range map[string]bool{"root": true, clusterapi.RoleControlPlane: false} {
			list := n.serve(handlers, role, pattern, "", nil).Body.String()

			if !strings.Contains(list, "name: theirs") || strings.Contains(list, "name: ours") != seesAll {
				t.Errorf("%s as %s:\n%s", pattern, role, list)
			}
		}
	}
}

func TestAccess_aJailMountsOnlyTheVolumesOfItsOwner(t *testing.T) {
	n := newNode(t)
	mounting := func(volume string) string { return strings.Replace(doc("new", 9), "new-data", volume, 1) }

	for volume, cluster := range map[string]string{"ours-data": n.cluster, "idle-data": n.cluster, "theirs-data": ""} {
		if err := n.apply(mounting(volume), cluster); jailapi.ReasonOf(err) != jailapi.Forbidden {
			t.Errorf("%s: got %v", volume, err)
		}
	}

	const preparation = `{"spec": {"volumes": [{"name": "idle-data", "mountPath": "/data"}]}}`

	handlers := n.api.handlers(t.Context())

	refusal := n.serve(handlers, clusterapi.RoleControlPlane, jailapi.PrepareJail, "new", strings.NewReader(preparation))
	if !strings.Contains(refusal.Body.String(), "keel volume set-owner cluster idle-data") {
		t.Errorf("a preparation gets %d: %s", refusal.Code, refusal.Body)
	}

	_, err := n.api.manager.Volumes.Owners.Set(t.Context(), "idle-data", jailapi.ClusterOwner)
	n.must(err)
	n.must(n.apply(mounting("idle-data"), n.cluster))
}

func TestAccess_aVolumeThatTheControlPlaneCreatesIsTheClusters(t *testing.T) {
	n := newNode(t)
	emptyArchive := strings.NewReader(strings.Repeat("\x00", 1024))

	response := n.serve(n.api.handlers(t.Context()), clusterapi.RoleControlPlane, jailapi.ImportVolume, "new-data", emptyArchive)
	if response.Code != http.StatusOK {
		t.Fatalf("status %d: %s", response.Code, response.Body)
	}

	if err := n.apply(doc("new", 9), ""); jailapi.ReasonOf(err) != jailapi.Forbidden {
		t.Errorf("root's jail mounts what an operator has planted: %v", err)
	}
}

type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestAccess_aRequestDoesNotOutlastTheClustersJail(t *testing.T) {
	// reuseName replaces the cluster's jail by a jail of the host.
	reuseName := func(n node) {
		_, err := n.api.manager.Delete(n.Context(), "theirs")
		n.must(err)
		n.must(n.apply(strings.Replace(doc("theirs", 6), "theirs-data", "other-data", 1), ""))
	}

	t.Run("while the body is held back", func(t *testing.T) {
		n := newNode(t)

		exec := func(w http.ResponseWriter, r *http.Request) error {
			_, err := read(w, r)
			return err
		}

		body := readerFunc(func() { reuseName(n) })

		response := n.serve(map[string]handler{jailapi.ExecJail: exec}, clusterapi.RoleControlPlane, jailapi.ExecJail, "theirs", body)
		if response.Code != http.StatusForbidden {
			t.Errorf("status %d", response.Code)
		}
	})

	t.Run("while the log is followed", func(t *testing.T) {
		n := newNode(t)

		logs := func(w http.ResponseWriter, _ *http.Request) error {
			_, _ = io.WriteString(w, "allowed")
			reuseName(n)
			_, _ = io.WriteString(w, "secret")

			return nil
		}

		response := n.serve(map[string]handler{jailapi.GetLogs: logs}, clusterapi.RoleControlPlane, jailapi.GetLogs, "theirs", nil)
		if got := response.Body.String(); got != "allowed" {
			t.Errorf("got %q", got)
		}
	})
}
