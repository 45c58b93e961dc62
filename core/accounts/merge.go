package accounts

import (
	"slices"
	"strings"
)

// IndexOfKey returns the index of a public key in keys, or -1. It ignores options and comments.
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

// MergeKeys edits the text of an authorized_keys file so that it has exactly the wanted keys. It keeps comments, and
// the lines that already have a wanted key with the wanted options. The second result describes each key of the
// original text by its fingerprint.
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
