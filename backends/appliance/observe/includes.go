package observe

import (
	"fmt"
	"path"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/drift"
)

// Limits that stop include loops.
const (
	MaxIncludeDepth  = 8
	MaxIncludedFiles = 256
)

// Directives parses a configuration file and expands its includes in place. Directory
// includes are filtered by suffix. A missing top-level file is treated as empty.
func (h Host) Directives(
	name, suffix string,
	parse func(string) ([]conf.Directive, error),
) ([]conf.Directive, *drift.Unknown) {
	r := includes{h: h, suffix: suffix, parse: parse}
	if problem := r.file(name, 0, true); problem != nil {
		return nil, problem
	}

	return r.found, nil
}

type includes struct {
	h      Host
	suffix string
	parse  func(string) ([]conf.Directive, error)
	files  int
	found  []conf.Directive
}

func (r *includes) file(name string, depth int, optional bool) *drift.Unknown {
	file := r.h.ReadFile(name)
	switch {
	case file.Absent() && optional:
		return nil
	case !file.OK():
		return file.Problem
	}

	r.files++
	if depth > MaxIncludeDepth || r.files > MaxIncludedFiles {
		return &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: file.Source + " is part of an include loop, or too many files are included",
		}
	}

	all, err := r.parse(file.Text)
	if err != nil {
		return &drift.Unknown{Kind: drift.Malformed, Reason: file.Source + " " + err.Error()}
	}

	for _, d := range all {
		if d.Name != conf.Include && d.Name != conf.IncludeIfExists && d.Name != conf.IncludeDir {
			r.found = append(r.found, d)
			continue
		}

		if len(d.Args) != 1 || d.Args[0] == "" {
			return &drift.Unknown{
				Kind:   drift.Malformed,
				Reason: fmt.Sprintf("%s line %d must include exactly one path", file.Source, d.Line),
			}
		}

		to := d.Args[0]
		if !path.IsAbs(to) {
			to = path.Join(path.Dir(name), to)
		}
		if d.Name == conf.IncludeDir {
			to = path.Join(to, "*"+r.suffix)
		}

		names, problem := r.h.Glob(to)
		if problem != nil {
			return problem
		}

		for _, name := range names {
			if info, err := r.h.Files.Stat(name); err == nil && info.IsDir() {
				continue
			}
			if problem := r.file(name, depth+1, d.Name != conf.Include); problem != nil {
				return problem
			}
		}
	}

	return nil
}
