package observe

import (
	"path"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// List returns the sorted names of the entries in a directory. A missing directory is treated as empty.
func (insp Inspector) List(dir string) ([]string, *drift.Unknown) {
	names, err := insp.Files.List(dir)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, ReadError(insp.DisplayPath(dir), err)
	}

	return names, nil
}

// Glob returns the sorted paths that match pattern. As in a shell, a wildcard does not match a leading dot. Path
// components without wildcards are not checked for existence, so a returned path may not exist. Use GlobExisting to
// exclude such paths.
func (insp Inspector) Glob(pattern string) ([]string, *drift.Unknown) {
	found := []string{"/"}
	parts := strings.Split(strings.Trim(path.Clean(pattern), "/"), "/")

	for _, part := range parts {
		var next []string
		for _, dir := range found {
			matches, problem := insp.globIn(dir, part)
			if problem != nil {
				return nil, problem
			}

			next = append(next, matches...)
		}

		found = next
	}

	return found, nil
}

// globIn returns the paths in dir that match one component of a pattern.
func (insp Inspector) globIn(dir, part string) (matches []string, problem *drift.Unknown) {
	if !strings.ContainsAny(part, "*?[") {
		return []string{path.Join(dir, part)}, nil
	}

	names, problem := insp.List(dir)
	if problem != nil {
		return nil, problem
	}

	for _, name := range names {
		ok, err := path.Match(part, name)
		if err != nil {
			return nil, Unknownf(drift.Malformed, "%s: bad pattern %q", insp.DisplayPath(dir), part)
		}

		hidden := name[0] == '.' && part[0] != '.'
		if ok && !hidden {
			matches = append(matches, path.Join(dir, name))
		}
	}

	return matches, nil
}

// GlobExisting is like Glob but omits paths that do not exist.
func (insp Inspector) GlobExisting(pattern string) (existing []string, problem *drift.Unknown) {
	names, problem := insp.Glob(pattern)
	for _, name := range names {
		exists, unknown := insp.Exists(name)
		if unknown != nil {
			return nil, unknown
		}
		if exists {
			existing = append(existing, name)
		}
	}

	return existing, problem
}
