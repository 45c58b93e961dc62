package agent

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/ingress"
	"github.com/tlspu/keel/backends/jail/image"
)

func TestSetPull_needsTheImageOfNginx(t *testing.T) {
	b := newAPIFixture(t, true)

	set, err := jailapi.ReadSet([]byte("{ingress: ingress/site}"))
	b.must(err)

	for ref, want := range map[string]string{"base/x": "", "base/missing": "ingress/site"} {
		p := setPull{
			set:     set,
			dryRun:  b.api.manager.DryRun(set),
			present: []image.Entry{{ID: "base/x"}},
			nginx:   ingress.JailSpec("linux", ref, "/config", apijail.Resources{}),
		}

		if failed, err := p.run(t.Context()); failed != want || (err != nil) != (want != "") {
			t.Errorf("%s: %q has failed with %v, want %q", ref, failed, err, want)
		}
	}
}
