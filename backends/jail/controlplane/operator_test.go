package controlplane

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
)

func TestExpiredOperator_getsBackIn(t *testing.T) {
	f := start(t)
	f.enrol("operator", "alice")
	alice := f.settings.StateDir + "/alice"

	expire := func(path string) string {
		saved := must(clusterclient.Load(path))
		saved.Certificate = must(f.ca.Sign(saved.PublicKey(), "operator", saved.Name, time.Now().AddDate(-1, 0, 0)))
		must(0, saved.Save(t.Context(), path))

		return saved.Name
	}
	use := func(path string) error {
		client := clusterclient.New(must(clusterclient.Load(path)), path, time.Minute)
		defer client.Close()

		return client.Call(t.Context(), jailapi.GetNodes, "", nil, new(any))
	}

	expire(alice)
	if err := use(alice); !regexp.MustCompile("expired on .* token --role operator.* keel cluster login alice").MatchString(fmt.Sprint(err)) {
		t.Errorf("got %v", err)
	}

	f.enrol("operator", "alice")
	must(0, use(alice))

	expire(f.contextFile())
	must(0, f.renewOperator(f.term.Load()))
	must(0, use(f.contextFile()))

	must(0, f.operator.Call(t.Context(), jailapi.Revoke, expire(f.contextFile()), nil, new(any)))
	must(0, f.renewOperator(f.term.Load()))

	if !must(clusterclient.Load(f.contextFile())).Due(time.Now()) {
		t.Error("a revoked operator got a certificate")
	}
}
