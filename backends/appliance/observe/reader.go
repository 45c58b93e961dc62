package observe

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// A Reader reads from a host the actual values of all spec fields below Path, such as network.interfaces. A declared
// field that it does not return is absent on the host.
type Reader struct {
	Path string
	Read func(ctx context.Context, h Inspector) []Reading
	// Required makes inspect exit with code 13 if the field cannot be read.
	Required bool
}

// Covers reports whether p is the path of the reader or below it.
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
	// Field holds the value, nil if absent, or a drift.Unknown that covers the whole
	// subtree. If a value and an Unknown share a path, diff compares the value and inspect
	// reports both.
	drift.Field
	Source string // file or command the value came from
	// Remark explains how an indirect value was inferred.
	Remark string
	// Secret is the name of a secret file. inspect writes a reference to it instead of a
	// value.
	Secret string
	// Unlisted hides the field unless the spec declares it.
	Unlisted bool
	// Expected is the desired value of a derived field, such as read_only on a replica. It
	// is compared if the spec declares a sibling field.
	Expected any
	// Status marks runtime information that diff lists but a spec cannot declare.
	Status bool
	// Running is the value in effect on a live host, if that can differ from the files.
	// inspect writes Value; diff requires both to match.
	Running *Reading
}

// Found returns the reading of a value from source.
func Found(value any, source string, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: value}, Source: source}
}

// Unreadable returns the reading of a value that could not be read.
func Unreadable(problem *drift.Unknown, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: *problem}}
}

// WithRunning returns r with the value that source reports for the running system.
func (r Reading) WithRunning(value any, source string) Reading {
	running := Found(value, source, r.Path...)
	running.Hint = "running state according to " + source + "; the configuration files match the spec"
	r.Running = &running

	return r
}

// ReadAll runs the readers concurrently. It fails if the root cannot be opened or ctx is
// cancelled.
func (h Inspector) ReadAll(ctx context.Context, all []Reader) (found [][]Reading, err error) {
	h, release, err := h.Open()
	if err != nil {
		return nil, err
	}
	defer release()

	problem := h.checkRoot()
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

		found[i] = all[i].Read(ctx, h)
	})

	return found, ctx.Err()
}

// checkRoot detects a root without /etc, usually a wrong path or a missing mount.
func (h Inspector) checkRoot() *drift.Unknown {
	info, err := h.Files.Stat("/etc")
	switch {
	case err != nil:
		return ReadError(h.DisplayPath("/etc"), err)
	case !info.IsDir():
		return &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: h.DisplayPath("/etc") + " not readable: is not a directory",
		}
	}

	return nil
}
