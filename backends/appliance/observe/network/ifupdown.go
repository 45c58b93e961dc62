package network

import (
	"path"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

const interfacesFile = "/etc/network/interfaces"

// loadStanzas returns the stanzas of /etc/network/interfaces, with each source statement replaced by the stanzas of the
// included files. A missing file is treated as empty. If any file is unreadable, loadStanzas returns only a problem.
func loadStanzas(insp observe.Inspector) ([]conf.Stanza, *drift.Unknown) {
	r := interfacesReader{inspector: insp}
	if problem := r.file(interfacesFile, 0); problem != nil {
		return nil, problem
	}

	return r.statements, nil
}

type interfacesReader struct {
	inspector  observe.Inspector
	files      int
	statements []conf.Stanza
}

func (r *interfacesReader) file(name string, depth int) *drift.Unknown {
	file := r.inspector.ReadFile(name)
	switch {
	case file.Absent():
		return nil
	case !file.OK():
		return file.Problem
	}

	r.files++
	if depth > observe.MaxIncludeDepth || r.files > observe.MaxIncludedFiles {
		return &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: file.Source + " is part of an include loop, or too many files are included",
		}
	}

	for _, s := range conf.Stanzas(file.Source, file.Text) {
		if s.Words[0] != "source" && s.Words[0] != "source-directory" {
			r.statements = append(r.statements, s)
			continue
		}

		for _, pattern := range s.Words[1:] {
			if problem := r.follow(s, path.Dir(name), pattern, depth); problem != nil {
				return problem
			}
		}
	}

	return nil
}

// follow reads the files that a source or source-directory statement includes. The pattern is one argument of that
// statement. A relative pattern is resolved against the given directory.
func (r *interfacesReader) follow(s conf.Stanza, dir, pattern string, depth int) *drift.Unknown {
	if strings.ContainsAny(pattern, "$`~\"'\\{}|&;<>()") {
		return observe.Unknownf(drift.Unsupported, "%s names %q, which only a shell can expand", s.Source, pattern)
	}
	if !path.IsAbs(pattern) {
		pattern = path.Join(dir, pattern)
	}

	names, problem := r.inspector.Glob(pattern)
	if problem != nil {
		return problem
	}

	if s.Words[0] == "source-directory" {
		names, problem = r.filesIn(names)
		if problem != nil {
			return problem
		}
	}

	for _, name := range names {
		if info, err := r.inspector.Files.Stat(name); err == nil && info.IsDir() {
			continue // ifupdown also skips directories
		}
		if problem := r.file(name, depth+1); problem != nil {
			return problem
		}
	}

	return nil
}

// filesIn returns the files that source-directory reads in the directories.
func (r *interfacesReader) filesIn(dirs []string) (files []string, problem *drift.Unknown) {
	for _, dir := range dirs {
		names, problem := r.inspector.List(dir)
		if problem != nil {
			return nil, problem
		}

		for _, name := range names {
			if runParts(name) {
				files = append(files, path.Join(dir, name))
			}
		}
	}

	return files, nil
}

// runParts reports whether source-directory reads a file with the given name. As with run-parts(8), the name must
// consist only of ASCII letters, digits, hyphens and underscores.
func runParts(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool {
		digit := r >= '0' && r <= '9'
		upper := r >= 'A' && r <= 'Z'
		lower := r >= 'a' && r <= 'z'
		return !digit && !upper && !lower && r != '-' && r != '_'
	})
}
