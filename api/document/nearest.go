package document

import "slices"

// Nearest returns the known name that the user probably meant by a misspelled name, or "". Up to a third of the
// letters, plus one, may differ.
func Nearest(name string, names []string) string {
	return nearest(name, names, len(name)/3+2)
}

// Typo returns the known name that differs from the given name by at most two letters, or "". It ignores entries of one
// or two letters, because many unrelated words are that close to them.
func Typo(name string, names []string) string {
	long := slices.DeleteFunc(slices.Clone(names), func(candidate string) bool { return len(candidate) <= 2 })
	return nearest(name, long, 3)
}

// nearest returns the known name with the smallest edit distance from the given name. In a tie, the first one wins. It
// returns "" unless that distance is below the limit in the last argument.
func nearest(name string, names []string, least int) string {
	best := ""
	for _, candidate := range names {
		if d := distance(name, candidate); d < least {
			best = candidate
			least = d
		}
	}

	return best
}

// distance returns the number of edits that turn one string into the other. An edit inserts, deletes or replaces a
// letter, or swaps two adjacent letters.
func distance(a, b string) int {
	before := make([]int, len(b)+1)
	last := make([]int, len(b)+1)
	row := make([]int, len(b)+1)

	for j := range last {
		last[j] = j
	}

	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			change := last[j-1]
			if a[i-1] != b[j-1] {
				change++
			}

			row[j] = min(change, last[j]+1, row[j-1]+1)
			swapped := i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]
			if swapped {
				row[j] = min(row[j], before[j-2]+1)
			}
		}

		before, last, row = last, row, before
	}

	return last[len(b)]
}
