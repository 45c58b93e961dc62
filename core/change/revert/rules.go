package revert

import (
	"bytes"
	"maps"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/structured"
)

// A Condition says whether an object that Keel has changed is back in its original state, is still as Keel left it,
// or was modified by someone else.
type Condition int

// The conditions. That of an object is the highest among its parts.
const (
	// Reverted objects are as they were before.
	Reverted Condition = iota
	// Intact objects are as Keel left them.
	Intact
	// Modified objects have a later change, which going back would destroy.
	Modified
)

// isIntact reports whether a path may return to the state in which Keel found it. That is so if it is now as Keel
// left it. If Keel has only changed its attributes, it may also have other content, unless those attributes would
// expose that content, or vouch for it with another owner.
func isIntact(found *host.FileState, left, now host.Fingerprint) bool {
	onlyRestricts := found.UID == now.UID && found.GID == now.GID && found.Mode&^now.Mode == 0

	if found.OnlyMetadata() && onlyRestricts {
		return now.SameMetadata(left)
	}

	return now.Equal(left)
}

// An Edit is a change to a part of a file that others edit too.
type Edit struct {
	Path string
	// Before and After are the whole text of the file.
	Before []byte
	After  []byte

	// Parts identify the keys, words or blocks that have changed, and Editor is their handler. Without Parts, the
	// edit consists of the lines that differ.
	Parts  []map[string]string
	Editor handler.Editor
}

// An EditReversal has the texts of a file without an Edit. Both keep what others have changed elsewhere in it.
type EditReversal struct {
	Condition Condition
	// Text keeps the parts of the edit that someone has modified since, and Forced reverts those too.
	Text   []byte
	Forced []byte
}

// Revert takes the edit out of the current text of its file. It fails if the handler cannot read that text, or if a
// YAML, TOML or JSON file would be damaged.
func (e Edit) Revert(current []byte) (r EditReversal, err error) {
	switch {
	case bytes.Equal(current, e.Before):
		return EditReversal{Condition: Reverted, Text: current, Forced: current}, nil
	case bytes.Equal(current, e.After):
		return EditReversal{Condition: Intact, Text: e.Before, Forced: e.Before}, nil
	case len(e.Parts) == 0:
		r = e.revertLines(current)
	default:
		r, err = e.revertParts(current)
	}

	if err != nil {
		return r, err
	}

	return r, structured.CheckMerge(e.Path, e.Before, current, r.Forced)
}

func (e Edit) revertLines(current []byte) EditReversal {
	reverted := []byte(host.RevertEdit(string(e.Before), string(e.After), string(current)))

	switch {
	case !host.HasEdit(string(e.Before), string(e.After), string(current)):
		return EditReversal{Condition: Modified, Text: current, Forced: reverted}
	case bytes.Equal(reverted, current):
		return EditReversal{Condition: Reverted, Text: current, Forced: current}
	default:
		return EditReversal{Condition: Intact, Text: reverted, Forced: reverted}
	}
}

func (e Edit) revertParts(current []byte) (EditReversal, error) {
	r := EditReversal{Text: current, Forced: current}

	for _, part := range e.Parts {
		original, condition, err := e.compare(part, current)

		if err == nil && condition == Intact {
			r.Text, err = e.Editor.WithPart(original, r.Text)
		}
		if err == nil && condition != Reverted {
			r.Forced, err = e.Editor.WithPart(original, r.Forced)
		}
		if err != nil {
			return r, err
		}

		r.Condition = max(r.Condition, condition)
	}

	return r, nil
}

// compare returns the state of a part before the edit, and its condition in the current text.
func (e Edit) compare(part map[string]string, current []byte) (handler.ObjectState, Condition, error) {
	original, err := e.Editor.PartIn(part, e.Before)
	if err != nil {
		return nil, Modified, err
	}

	left, err := e.Editor.PartIn(original, e.After)
	if err != nil || maps.Equal(left, original) {
		return original, Reverted, err
	}

	switch now, err := e.Editor.PartIn(original, current); {
	case maps.Equal(now, original):
		return original, Reverted, err
	case maps.Equal(now, left):
		return original, Intact, err
	default:
		return original, Modified, err
	}
}
