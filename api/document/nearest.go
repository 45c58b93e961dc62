package document

import "slices"

// Nearest returns the entry of names that name is probably a misspelling of, or "". Up to a third of the letters,
// plus one, may differ.
func Nearest(name string, names []string) string {
	return nearest(name, names, len(name)/3+2)
}

// Typo returns the name in names that is within two letters of name, or "". It ignores
// names of two letters, which are within two letters of many words.
func Typo(name string, names []string) string {
	long := slices.DeleteFunc(slices.Clone(names), func(candidate string) bool { return len(candidate) <= 2 })
	return nearest(name, long, 3)
}

// nearest returns the first of the names with the smallest distance from name, if that
// is below least, or "".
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

// distance returns how many letters to insert, delete, replace or swap with the next
// one to turn a into b.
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
