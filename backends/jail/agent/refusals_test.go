package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/ingress"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
)

func TestAPI_refusesWithoutQuotingSecrets(t *testing.T) {
	b := newAPIFixture(t, true)

	const secret = "{apiVersion: keel/v1, kind: Secret, metadata: {name: db}, stringData: {password: hunter2}}"

	b.gives(jailapi.PutSecret, "db", secret, 200, "")
	b.gives(jailapi.PutJail, "web", doc("web", 5), 200, "")

	labelled := strings.Replace(doc("db", 6), "{name: db}", "{name: db, labels: {"+clusterapi.ClusterLabel+": x}}", 1)

	for _, tt := range []struct {
		pattern, name, body string
		status              int
		want                string
	}{
		{jailapi.GetSecret, "db", "", 200, "password"},
		{jailapi.DiffSecret, "db", strings.Replace(secret, "hunter2", "hunter3", 1), 200, "password"},
		{jailapi.PutSecret, "other", secret, 400, "metadata.name"},
		{jailapi.PutSecret, "db", "password: *hunter2", 400, "not a document"},
		{jailapi.PutSecret, "db", doc("db", 6), 400, ""},
		{jailapi.FindBackups, "data", `{"password": hunter2}`, 400, "not the content of a Secret"},
		{jailapi.PutJail, "db", labelled, 400, "is reserved for Keel"},
		{jailapi.DeleteVolume, "web-data", "", 409, "belongs to the jail web"},
		{jailapi.ImportVolume, "web-data", "", 409, "--replace"},
		{jailapi.TakeSnapshot + "?maxPause=1h", "web-data", "", 400, "maximum pause"},
		{jailapi.ExportVolume + "?maxPause=0s", "web-data", "", 400, "maximum pause"},
		{jailapi.ExportVolume, "none", "", 404, "no volume"},
		{jailapi.VerifyBackup + "?wait=0s", "web-data", "", 400, "must be a duration"},
		{jailapi.ImportImage, "base/../volumes", "", 400, "image"},
		{jailapi.PullImage, "base/x", "", 400, "are local"},
		{jailapi.GetLogs, "x/../../etc", "", 404, "no jail"},
		{jailapi.ExecJail, "none", "command: [sh]", 404, "no jail"},
		{jailapi.ExecJail, "web", "command: []", 400, "specify the command to run"},
		{jailapi.ExecJail, "web", "command: [sh]", 400, "Upgrade"},
	} {
		status, response := b.request(tt.pattern, tt.name, tt.body)
		if status != tt.status || !strings.Contains(response, tt.want) || strings.Contains(response, "hunter") {
			t.Errorf("%s %s: got %d, want %d and %q:\n%s", tt.pattern, tt.name, status, tt.status, tt.want, response)
		}
	}
}

func TestSendVolume_needsTheControlPlanesPermission(t *testing.T) {
	n := newNode(t)

	response := n.serve(n.api.handlers(t.Context()), clusterapi.RoleNode, jailapi.SendVolume, "theirs-data", nil)
	if response.Code != http.StatusForbidden || !strings.Contains(response.Body.String(), "has not permitted") {
		t.Errorf("status %d: %s", response.Code, response.Body)
	}
}

func TestJoin_refusesCopiedOrUnreadableCredentials(t *testing.T) {
	h := newTestHost(t)
	dir := t.TempDir()
	path := dir + "/cluster-credentials.json"

	refuses := func(want string) {
		a := new(agent)
		defer a.release()

		_, err := a.join(t.Context(), clusterSettings{Advertise: "127.0.0.1:0"}, dir, "b")
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	copied := clusterclient.Context{Name: "a", Servers: []string{"127.0.0.1:1"}}
	copied.Credentials = pki.Credentials{Key: pki.NewKey(), Certificate: []byte("of a")}
	h.must(copied.Save(t.Context(), path))
	refuses("belongs to node a, not b")

	h.must(os.WriteFile(path, []byte("{"), 0o600))
	refuses("is not a cluster context")
}

func TestSettings_refuseUnsafeValues(t *testing.T) {
	for want, edit := range map[string]func(*settings){
		"<nil>":                func(*settings) {},
		"must be an https URL": func(s *settings) { s.ACMEDirectory = "http://ca.example.net" },
		"no PEM certificate":   func(s *settings) { s.ACMECA = "/etc/passwd" },
		"keep-snapshots":       func(s *settings) { s.KeepSnapshots = 0 },
		"at least 256M":        func(s *settings) { s.LowDiskSpace = "100M" },
		`low-disk-space "10%"`: func(s *settings) { s.LowDiskSpace = "10%" },
		"backup-max-pause":     func(s *settings) { s.BackupPause = jailapi.LongestPause + 1 },
	} {
		s := defaultSettings()
		edit(&s)

		_, err := s.acmeOptions(t.Context())
		_, diskErr := s.lowDiskSpace()

		if got := fmt.Sprint(errors.Join(err, diskErr, s.checkLimits())); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestResolveImage_quotesNoLogin(t *testing.T) {
	_, _, err := imageHandlers{}.resolve(t.Context(), request{body: []byte("hunter2")})
	if fmt.Sprint(err) != "the request body is not a list of registry logins" {
		t.Errorf("got %v", err)
	}
}

func TestOpen_keepsProjectsOutOfItsOwnDirectories(t *testing.T) {
	h := newTestHost(t)

	a, err := open(t.Context(), plugin.Env{Log: slog.New(slog.DiscardHandler), Now: time.Now}, h.settings)
	h.must(err)
	defer a.release()
	h.must(a.socket.Close())

	for _, dir := range []string{h.settings.StateDir, filepath.Dir(h.settings.Socket)} {
		j, err := readJail("web", fmt.Appendf(nil, `{apiVersion: keel/v1, kind: Jail, metadata: {name: web}, spec: {
			image: base/x, command: [/x], network: {address: 10.0.0.2/24}, projectDir: %s,
			volumes: [{name: own, mountPath: /own, hostPath: %[1]s}]}}`, dir))
		h.must(err)

		comparison, err := a.manager.Compare(t.Context(), j, false)
		if !strings.Contains(comparison.Failure, "is not allowed") {
			t.Errorf("%s: got %q, %v", dir, comparison.Failure, err)
		}
	}
}

func TestPutIngress_refusesWhatCouldNotBeServed(t *testing.T) {
	files, err := host.OpenTree(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close() //nolint:errcheck // a test

	b := newAPIFixture(t, true)
	handlers := ingressHandlers{stored: ingress.OpenStandalone(files), manager: b.api.manager, now: time.Now}

	access := ""

	refuses := func(want string) {
		_, _, err := handlers.put(t.Context(), request{name: "a", body: []byte(`{apiVersion: keel/v1, kind: Ingress,
			metadata: {name: a}, spec: {host: a.example, backend: {service: web, port: 80}, tls: {email: a@a.example}` + access + "}}")})

		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	refuses("there is no jail web")

	b.request(jailapi.PutJail, "web", `{apiVersion: keel/v1, kind: Jail, metadata: {name: web}, spec: {image: base/x,
		command: [/x], network: {address: 10.0.0.2/24}, ports: [{containerPort: 80, hostPort: 443}]}}`)
	refuses("jail web publishes")

	access = ", access: [{basicAuth: {secret: team}}]"
	refuses("secret team does not exist")

	handlers.inCluster = true
	refuses("use --context-file")
}

func TestReadIngress_refusesWhatIsMeantForAnother(t *testing.T) {
	const text = `{apiVersion: keel/v1, kind: Ingress, metadata: {name: %s},
		spec: {%s host: a.example, backend: {service: web, port: 80}, tls: {email: a@a.example}}}`

	for want, body := range map[string]string{
		"<nil>":         fmt.Sprintf(text, "a", ""),
		"metadata.name": fmt.Sprintf(text, "b", ""),
		"spec.node":     fmt.Sprintf(text, "a", "node: b,"),
		"empty":         "",
	} {
		_, err := ingressHandlers{now: time.Now}.read(request{name: "a", body: []byte(body)})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestAPI_takesNoFalseForConsent(t *testing.T) {
	b := newAPIFixture(t, true)
	b.gives(jailapi.PutJail, "web", doc("web", 5), 200, "")

	b.gives(jailapi.PutJail+"?recreate=false", "web", doc("web", 6), 409, "--recreate")
	b.gives(jailapi.ImportVolume+"?replace=false", "web-data", "", 409, "--replace")
}

func TestPrepare_quotesNoLogin(t *testing.T) {
	r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader("hunter2"))

	if err := new(setHandlers).prepare(httptest.NewRecorder(), r); fmt.Sprint(err) != "the request body is not a valid request to prepare a jail" {
		t.Errorf("got %v", err)
	}
}
