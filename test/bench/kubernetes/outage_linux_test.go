package kubernetes

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/kubetest"
)

var (
	outages = flag.Int("outages", 5, "outages of the API server")
	outage  = flag.Duration("outage", 38*time.Second, "how long each lasts")
)

// BenchmarkOutage measures the time from an edit right after an outage of the API server
// to the file on disk, and counts the agent's requests until then.
func BenchmarkOutage(b *testing.B) {
	const name = "outage"
	s := serve(b, kubetest.Options{})
	a := startAgent(b, s, name)
	if err := s.Do(b.Context(), s.Admin(), http.MethodPost, nodeConfigs, nodeConfig(name, "x"), nil); err != nil {
		b.Fatal(err)
	}
	holds := func(want string) func() bool {
		return func() bool {
			got, err := os.ReadFile(a.path(name))
			return err == nil && string(got) == want
		}
	}
	until(b, "the first run", soon, time.Minute, holds("x"))
	var took []time.Duration
	most := 0
	for i := range *outages {
		progress("outage %d of %d, %s", i+1, *outages, *outage)
		s.API.Stop()
		pause(b, *outage)
		if err := s.API.Start(b.Context()); err != nil {
			b.Fatal(err)
		}
		back := time.Now()
		want := fmt.Sprint("edit ", i)
		patch(b, s, nodeConfigs+"/"+name, object{"spec": object{"params": object{"content": want}}})
		until(b, "the edit", time.Millisecond, 2*time.Minute, holds(want))
		took = append(took, time.Since(back))
		requests := 0
		for _, r := range s.Requests(b, back) {
			if strings.HasPrefix(r.UserAgent, "keel-node-agent") {
				requests++
			}
		}
		most = max(most, requests)
	}
	row(fmt.Sprintf("an edit after an outage of %s, which nodes spread over %s, to the file on disk", *outage, interval/10), quantiles(took), "≤ 5 s")
	row("requests of the agent until then", fmt.Sprintf("%d at most", most), "")
}
