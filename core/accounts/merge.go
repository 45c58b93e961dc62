package accounts

import (
	"slices"
	"strings"
)

// IndexOfKey finds a public key whatever its options and comment are, or returns -1.
func IndexOfKey(keys []Key, key Key) int {
	return slices.IndexFunc(keys, func(other Key) bool {
		return other.Kind == key.Kind && other.Blob == key.Blob
	})
}

// IsComment reports whether a line of authorized_keys is empty or a comment.
func IsComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// MergeKeys returns the text of an authorized_keys file with exactly the keys in want, and
// names the keys that it had. A line stays as it is if it has a wanted key, with the
// wanted options. Comments stay too.
func MergeKeys(text string, want []Key) (next string, found []string) {
	missing := slices.Clone(want)
	var b strings.Builder
	found = []string{}

	for line := range strings.Lines(text) {
		if IsComment(line) {
			b.WriteString(line)
			continue
		}

		k, _ := ParseKey(line)
		i := IndexOfKey(missing, k)

		switch {
		case i < 0:
			found = append(found, k.String())
		case missing[i].Options != k.Options:
			found = append(found, k.String()+" with other options")
		default:
			found = append(found, k.String())
			missing = slices.Delete(missing, i, i+1)
			b.WriteString(line)
		}
	}

	for _, k := range missing {
		if b.Len() > 0 && !strings.HasSuffix(b.String(), "\n") {
			b.WriteString("\n")
		}

		b.WriteString(k.Line + "\n")
	}

	return b.String(), found
}
