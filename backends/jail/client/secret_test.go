package client_test

import (
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func TestApplySecret_waitsForTheTrialOfItsUser(t *testing.T) {
	const failure = "the update was taken back"

	doc := read(t, "db.yaml", "{apiVersion: keel/v1, kind: Secret, metadata: {name: db}, stringData: {a: b}}")

	for earlier, want := range map[string]string{"": "jail/web: " + failure, failure: ""} {
		reverted := phase(jailapi.Running, "")
		reverted.FailedUpdate = failure

		kinds := client.Kinds()
		kind := kinds[slices.IndexFunc(kinds, func(k plugin.Kind) bool { return k.Name == "Secret" })]

		s, _ := kind.Settings().(*client.Settings)
		s.Wait = true
		s.Socket = listen(t, handler(
			respond(http.StatusOK, jailapi.SecretStatus{}),
			respond(http.StatusOK, jailapi.SecretChange{Updated: []string{"jail/web"}}),
			respond(http.StatusOK, jailapi.JailStatus{Name: "web", Progressing: true, FailedUpdate: earlier}),
			respond(http.StatusOK, reverted),
		))

		result := kind.Apply(t.Context(), plugin.Env{Settings: s, Err: io.Discard}, doc, false)
		if got := report.OneLine(result.Err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
