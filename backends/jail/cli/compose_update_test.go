package cli_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

const asksForRollback = "deploy: {update_config: {failure_action: rollback}}"

// shopWith returns the application shop with more keys for its service web.
func shopWith(keys string) string { return strings.Replace(shop, "volumes: [theirs:/a]", keys, 1) }

func TestComposeUpdate_refusesWhatIsUnsafe(t *testing.T) {
	web := func(isStopped bool) []jailapi.JailStatus {
		doc := new(apijail.Jail)
		doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop", apijail.ComponentLabel: "web"}

		return []jailapi.JailStatus{{Name: "shop-web", Record: jailapi.Record{Spec: doc, Stopped: isStopped}}}
	}

	for want, tt := range map[string]struct {
		jails []jailapi.JailStatus
		keys  string
	}{
		"is not deployed":          {[]jailapi.JailStatus{}, asksForRollback},
		"was stopped":              {web(true), asksForRollback},
		"would lack":               {web(false), asksForRollback + ", volumes: ['.:/a']"},
		"would not be rolled back": {web(false), "restart: always"},
	} {
		mux := http.NewServeMux()
		mux.Handle("/", &shopAgent{broken: jailapi.PullSet})
		mux.HandleFunc(jailapi.GetJails, func(w http.ResponseWriter, _ *http.Request) { response(w, http.StatusOK, tt.jails) })

		if _, err := runCompose(t, mux, shopWith(tt.keys), "update"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestComposeUpdate_withoutAReleaseStoresOnlyTheSecretsOfTheFile(t *testing.T) {
	var offered atomic.Int64

	agent := &shopAgent{broken: "PUT /jails/shop-db"}

	mux := http.NewServeMux()
	mux.Handle("/", agent)
	mux.HandleFunc(jailapi.BeginUnattendedRelease, func(w http.ResponseWriter, r *http.Request) {
		set := must.Get(jailapi.ReadSet(must.Get(io.ReadAll(r.Body))))
		offered.Store(int64(len(set.Jails)))

		_, _ = io.WriteString(w, "{}")
	})

	file := shopWith(asksForRollback+", x-keel: {autoUpdate: false}") + "x-keel: {secrets: {team: {ann: hunter3}}}"
	out, err := runCompose(t, mux, file, "update")

	if got := strings.Join(agent.changes, ", "); got != "PUT /secrets/shop-team" || err != nil {
		t.Errorf("got %q, %v\n%s", got, err, out)
	}

	if got := offered.Load(); got != 1 {
		t.Errorf("the release would have had %d jails, want only db", got)
	}
}
