package probe

import (
	"cmp"
	"slices"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
)

// All runs several probes concurrently, and combines their results. It calls the poll function once for each probe, and
// passes it a callback for that probe's results. All returns when every poll has returned.
//
// After each result, All looks at the latest result of every probe. If any has failed, All passes an error to the
// report function. If all have succeeded, it passes nil. These calls do not overlap.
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
