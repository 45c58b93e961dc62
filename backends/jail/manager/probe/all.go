package probe

import (
	"cmp"
	"slices"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
)

// All runs several probes concurrently, and combines their results. It calls poll once for each probe, with a function
// that records the probe's results, and returns when all calls of poll have returned.
//
// After each result, All calls report with an error if the latest result of any probe is a failure, or with nil if the
// latest results of all probes are successes. Calls of report do not overlap.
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
