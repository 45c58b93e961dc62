package observe

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// A Reader reads from a host the actual values of one part of the spec, such as network.interfaces. If the spec
// declares a field in that part and Read returns nothing for it, the field is considered absent on the host.
type Reader struct {
	Path string
	Read func(ctx context.Context, h Inspector) []Reading
	// Required makes inspect exit with code 13 if the field cannot be read.
	Required bool
}

// Covers reports whether p is equal to r.Path or lies below r.Path.
func (r Reader) Covers(p drift.Path) bool {
	rest := r.Path
	for _, name := range p {
		first, after, more := strings.Cut(rest, ".")
		if first != name || !more {
			return first == name
		}

		rest = after
	}

	return false
}

// A Reading is the value that a Reader found for one field, with the file or command that it came from.
type Reading struct {
	// Field holds the path and the value. The value is nil if the field is absent. A drift.Unknown as the value means
	// that the field and all fields below it could not be read. If a reader returns both a value and an Unknown for one
	// path, diff compares the value and inspect reports both.
	drift.Field
	Source string // file or command the value came from
	// Remark explains how the value was inferred, if Source does not state the value directly.
	Remark string
	// Secret, if set, is the name of a secret file. In place of the field's value, inspect writes a reference to that
	// file.
	Secret string
	// Unlisted hides the field from inspect. It also hides the field from diff, unless the spec declares the field or
	// Expected applies.
	Unlisted bool
	// Expected is the desired value of a field that the spec implies but does not declare, such as read_only on a
	// replica. diff compares the field with Expected if the spec declares a sibling of the field.
	Expected any
	// Status marks runtime information that diff lists but a spec cannot declare.
	Status bool
	// Running is the value that is in effect on the live system, if that can differ from the value in the configuration
	// files. inspect writes only Value, whereas diff requires both values to match the spec.
	Running *Reading
}

// Found returns a reading for the field at the given path. The source argument names the file or command that the value
// came from.
func Found(value any, source string, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: value}, Source: source}
}

// Unreadable returns a reading that marks a field, and all fields below it, as unknown for the given reason.
func Unreadable(problem *drift.Unknown, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: *problem}}
}

// WithRunning returns a copy of the reading that also holds the value in the running system, as opposed to the
// configured value. The source argument names the command or file that reported the running value.
func (r Reading) WithRunning(value any, source string) Reading {
	running := Found(value, source, r.Path...)
	running.Hint = "running state according to " + source + "; the configuration files match the spec"
	r.Running = &running

	return r
}

// ReadAll opens the root and runs the readers concurrently. The result has one list of readings per reader, in the same
// order. ReadAll returns an error only if the root cannot be opened or ctx is cancelled. Any other failure, including a
// panic in a reader, becomes a reading with an unknown value.
func (insp Inspector) ReadAll(ctx context.Context, all []Reader) (found [][]Reading, err error) {
	insp, release, err := insp.Open()
	if err != nil {
		return nil, err
	}
	defer release()

	problem := insp.checkRoot()
	found = make([][]Reading, len(all))

	drift.Parallel(len(all), len(all), func(i int) {
		path := strings.Split(all[i].Path, ".")
		defer func() {
			if recover() != nil {
				bug := Unknownf(drift.Bug, "the reader panicked: a bug in Keel; please report it")
				found[i] = []Reading{Unreadable(bug, path...)}
			}
		}()

		if problem != nil {
			found[i] = []Reading{Unreadable(problem, path...)}
			return
		}

		found[i] = all[i].Read(ctx, insp)
	})

	return found, ctx.Err()
}

// checkRoot returns a problem if the root has no accessible /etc directory. The usual cause is a wrong path or a file
// system that is not mounted.
func (insp Inspector) checkRoot() *drift.Unknown {
	info, err := insp.Files.Stat("/etc")
	switch {
	case err != nil:
		return ReadError(insp.DisplayPath("/etc"), err)
	case !info.IsDir():
		return &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: insp.DisplayPath("/etc") + " not readable: is not a directory",
		}
	}

	return nil
}
