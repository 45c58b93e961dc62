package probe

import (
	"cmp"
	"slices"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
)

// All calls poll for each probe concurrently, and returns when those calls have. It reports a failure while the last
// result of any probe is one, and success only once all have succeeded. Calls of report do not overlap.
func All(probes []*apijail.Probe, poll func(*apijail.Probe, func(error)), report func(error)) {
	var mu sync.Mutex
	var polls sync.WaitGroup

	results := make([]error, len(probes))
	known := make([]bool, len(probes))

	for i, check := range probes {
		record := func(err error) {
			mu.Lock()
			defer mu.Unlock()

			results[i] = err
			known[i] = true

			if failure := cmp.Or(results...); failure != nil || !slices.Contains(known, false) {
				report(failure)
			}
		}

		polls.Go(func() { poll(check, record) })
	}

	polls.Wait()
}
