package controlplane

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func TestExpiredOperator_getsBackIn(t *testing.T) {
	f := start(t)
	f.enrol("operator", "alice")
	alice := f.settings.StateDir + "/alice"

	expire := func(path string) string {
		saved := must.Get(clusterclient.Load(path))
		saved.Certificate = must.Get(f.ca.Sign(saved.PublicKey(), "operator", saved.Name, time.Now().AddDate(-1, 0, 0)))
		must.Do(saved.Save(t.Context(), path))

		return saved.Name
	}
	use := func(path string) error {
		client := clusterclient.New(must.Get(clusterclient.Load(path)), path, time.Minute)
		defer client.Close()

		return client.Call(t.Context(), jailapi.GetNodes, "", nil, new(any))
	}

	expire(alice)
	if err := use(alice); !regexp.MustCompile("expired on .* token --role operator.* keel cluster login alice").MatchString(fmt.Sprint(err)) {
		t.Errorf("got %v", err)
	}

	f.enrol("operator", "alice")
	must.Do(use(alice))

	expire(f.contextFile())
	must.Do(f.renewOperator(t.Context()))
	must.Do(use(f.contextFile()))

	must.Do(f.operator.Call(t.Context(), jailapi.Revoke, expire(f.contextFile()), nil, new(any)))
	must.Do(f.renewOperator(t.Context()))

	if use(f.contextFile()) == nil {
		t.Error("a revoked operator got back in")
	}

	foreign := must.Get(clusterclient.Load(f.contextFile()))
	foreign.Credentials = must.Get(must.Get(pki.NewCA(time.Now())).Issue("operator", "admin", time.Now().AddDate(-1, 0, 0)))
	must.Do(foreign.Save(t.Context(), f.contextFile()))

	if err := f.renewOperator(t.Context()); !strings.Contains(fmt.Sprint(err), "another cluster") {
		t.Errorf("got %v", err)
	}
}
