package observe

import (
	"path"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/drift"
)

// These limits on the nesting depth and on the total number of included files stop include loops.
const (
	MaxIncludeDepth  = 8
	MaxIncludedFiles = 256
)

// Directives parses a configuration file with the given parser, and replaces each include directive with the directives
// of the included files. When a directory is included, only the files with the given suffix are read. If the top-level
// file does not exist, the result is empty.
func (insp Inspector) Directives(
	name, suffix string,
	parse func(string) ([]conf.Directive, error),
) ([]conf.Directive, *drift.Unknown) {
	i := includes{inspector: insp, suffix: suffix, parse: parse}
	if problem := i.file(name, 0, true); problem != nil {
		return nil, problem
	}

	return i.found, nil
}

type includes struct {
	inspector Inspector
	suffix    string
	parse     func(string) ([]conf.Directive, error)
	files     int
	found     []conf.Directive
}

// file appends the directives of the named file to i.found, with includes expanded. If optional is set, a missing file
// is not a problem.
func (i *includes) file(name string, depth int, optional bool) *drift.Unknown {
	file := i.inspector.ReadFile(name)
	switch {
	case file.Absent() && optional:
		return nil
	case !file.OK():
		return file.Problem
	}

	i.files++
	if depth > MaxIncludeDepth || i.files > MaxIncludedFiles {
		return Unknownf(drift.Malformed, "%s is part of an include loop, or too many files are included", file.Source)
	}

	directives, err := i.parse(file.Text)
	if err != nil {
		return Unknownf(drift.Malformed, "%s %v", file.Source, err)
	}

	for _, d := range directives {
		isInclude := d.Name == conf.Include || d.Name == conf.IncludeIfExists || d.Name == conf.IncludeDir
		if !isInclude {
			i.found = append(i.found, d)
			continue
		}

		if len(d.Args) != 1 || d.Args[0] == "" {
			return Unknownf(drift.Malformed, "%s line %d must include exactly one path", file.Source, d.Line)
		}

		if problem := i.include(d, path.Dir(name), depth+1); problem != nil {
			return problem
		}
	}

	return nil
}

// include reads the files that the include directive d names. A relative path is resolved against dir.
func (i *includes) include(d conf.Directive, dir string, depth int) *drift.Unknown {
	pattern := d.Args[0]
	if !path.IsAbs(pattern) {
		pattern = path.Join(dir, pattern)
	}
	if d.Name == conf.IncludeDir {
		pattern = path.Join(pattern, "*"+i.suffix)
	}

	names, problem := i.inspector.Glob(pattern)
	if problem != nil {
		return problem
	}

	optional := d.Name != conf.Include
	for _, name := range names {
		if info, err := i.inspector.Files.Stat(name); err == nil && info.IsDir() {
			continue
		}

		if problem := i.file(name, depth, optional); problem != nil {
			return problem
		}
	}

	return nil
}
