// Package cases decides how many generated cases a test tries: a sample by default, and all of them
// with CI=true or KEEL_SOAK=1.
//
// Write the loop as "for seed := range cases.Count(300)". Use fixed seeds, so that the smaller sample cannot miss an
// expected event by chance. CI runs the longest of these tests without the race detector; see test/generated.txt.
package cases

import "os"

const divisor = 5

func triesAll() bool { return os.Getenv("CI") == "true" || os.Getenv("KEEL_SOAK") != "" }

// Count returns how many of all cases a test tries. That is a fifth by default, rounded up, so
// Count(300) is 60. A test that expects some event in its cases scales that minimum with Count too.
func Count[N int | uint64](all N) N {
	if triesAll() {
		return all
	}

	return (all + divisor - 1) / divisor
}

// Includes reports whether a test tries case i of a sequence, such as a crash at step i. By default
// those are the cases 0 to 5, 10, 15 and so on: all of a short sequence, and every part of a long one.
func Includes(i int) bool { return triesAll() || i < divisor || i%divisor == 0 }
