package observe

import (
	"fmt"
	"path"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// List returns the names in a directory, sorted, or none if there is no such directory.
func (h Host) List(dir string) ([]string, *drift.Unknown) {
	names, err := h.Files.List(dir)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, ReadError(h.DisplayPath(dir), err)
	}

	return names, nil
}

// Glob returns the matching paths, sorted, like a shell: a pattern does not match a
// leading dot, and a word without special characters is returned unchanged.
func (h Host) Glob(pattern string) ([]string, *drift.Unknown) {
	found := []string{"/"}
	for part := range strings.SplitSeq(strings.Trim(path.Clean(pattern), "/"), "/") {
		var next []string
		for _, dir := range found {
			if !strings.ContainsAny(part, "*?[") {
				next = append(next, path.Join(dir, part))
				continue
			}

			names, problem := h.List(dir)
			if problem != nil {
				return nil, problem
			}

			for _, name := range names {
				ok, err := path.Match(part, name)
				if err != nil {
					return nil, &drift.Unknown{
						Kind:   drift.Malformed,
						Reason: fmt.Sprintf("%s: bad pattern %q", h.DisplayPath(dir), part),
					}
				}

				if ok && (name[0] != '.' || part[0] == '.') {
					next = append(next, path.Join(dir, name))
				}
			}
		}

		found = next
	}

	return found, nil
}

// GlobExisting is like Glob but omits paths that do not exist.
func (h Host) GlobExisting(pattern string) (existing []string, problem *drift.Unknown) {
	names, problem := h.Glob(pattern)
	for _, name := range names {
		exists, unknown := h.Exists(name)
		if unknown != nil {
			return nil, unknown
		}
		if exists {
			existing = append(existing, name)
		}
	}

	return existing, problem
}
