package observe

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// A Reader answers for every field at and below its path: a declared field that it does
// not mention does not exist on the machine. It changes nothing.
type Reader struct {
	Path string
	Read func(ctx context.Context, h Host) []Reading
	// Required makes the document of a machine incomplete without this value.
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

// A Reading is what a reader says about one value. diff uses the leaf, inspect all of it.
type Reading struct {
	// Leaf has the value, nil for an absent one, or a drift.Unknown, which applies to
	// everything at and below its path. A value and an Unknown may have the same path:
	// diff compares the value, and inspect also reports what is missing from it.
	drift.Field
	Source string // of the value, as shown to operators: /etc/hostname
	// Remark explains a value that was not read itself but follows from something else.
	Remark string
	// Secret names a secret that the operator must put into a file. The value is then
	// never read: inspect writes a reference to that file.
	Secret string
	// Unlisted: only a document that declares the field shows it.
	Unlisted bool
	// Expected is the right value of an unlisted field that no document can declare. It
	// follows from other values on the machine. A document that declares something beside
	// the field shows it.
	Expected any
}

// Found returns the reading of a value from source.
func Found(value any, source string, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: value}, Source: source}
}

// Unreadable returns the reading of a value that could not be read.
func Unreadable(problem *drift.Unknown, path ...string) Reading {
	return Reading{Field: drift.Field{Path: path, Value: *problem}}
}

// ReadAll returns what each reader says. The readers run side by side, because some wait
// for commands. It fails if the root cannot be opened or ctx ends.
func (h Host) ReadAll(ctx context.Context, all []Reader) (found [][]Reading, err error) {
	view, err := host.OpenView(h.Root)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	h.Files = TextFS{view}
	problem := h.checkRoot()
	found = make([][]Reading, len(all))
	drift.Parallel(len(all), len(all), func(i int) {
		path := strings.Split(all[i].Path, ".")
		defer func() {
			if recover() != nil {
				found[i] = []Reading{Unreadable(&drift.Unknown{Kind: drift.Bug, Reason: "its reader stopped: a defect in Keel, please report it"}, path...)}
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

// checkRoot returns a problem if the root has no /etc, because of a missing mount or a
// wrong path. Its files then say nothing.
func (h Host) checkRoot() *drift.Unknown {
	info, err := h.Files.Stat("/etc")
	switch {
	case err != nil:
		return ReadError(h.DisplayPath("/etc"), err)
	case !info.IsDir():
		return &drift.Unknown{Kind: drift.Malformed, Reason: h.DisplayPath("/etc") + " not readable: is not a directory"}
	}
	return nil
}
