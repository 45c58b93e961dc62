package revert

import (
	"bytes"
	"maps"
	"slices"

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

// An Object is a key, a package or the like, whose states only its handler can read.
type Object struct {
	// Before is the state in which Keel found it, and Left the digest of the one in which Keel left it.
	Before handler.ObjectState
	Left   string
}

// Compare returns the condition of an object that is in the state now.
func (o Object) Compare(now handler.ObjectState) Condition {
	switch {
	case maps.Equal(now, o.Before):
		return Reverted
	case now.Digest() == o.Left:
		return Intact
	default:
		return Modified
	}
}

// An Edit is a change to a part of a file that others edit too.
type Edit struct {
	Path string
	// Before and After are the whole text of the file. With an Editor, both may be nil.
	Before []byte
	After  []byte

	// Parts are the keys, words or blocks that have changed, and Editor is their handler. Without one, the
	// edit consists of the lines that differ.
	Parts  []Object
	Editor handler.Editor

	// Origin identifies the file that was edited. It may be nil.
	Origin *host.Origin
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
	hasTexts := e.Editor == nil || e.After != nil

	switch {
	case hasTexts && bytes.Equal(current, e.Before):
		return EditReversal{Condition: Reverted, Text: current, Forced: current}, nil
	case hasTexts && bytes.Equal(current, e.After):
		return EditReversal{Condition: Intact, Text: e.Before, Forced: e.Before}, nil
	case e.Editor == nil:
		r = e.revertLines(current)
	default:
		r, err = e.revertParts(current)
	}

	if err != nil {
		return r, err
	}

	if !hasTexts && !e.onlyAdds() {
		e.Before = r.Forced // any key may be one that returns
	}

	return r, structured.CheckMerge(e.Path, e.Before, current, r.Forced)
}

// onlyAdds reports whether the edit consists of parts that did not exist before.
func (e Edit) onlyAdds() bool {
	return e.Editor != nil && !slices.ContainsFunc(e.Parts, func(part Object) bool { return !part.Before.Absent() })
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
		now, err := e.Editor.PartIn(part.Before, current)
		condition := part.Compare(now)

		if err == nil && condition == Intact {
			r.Text, err = e.Editor.WithPart(part.Before, r.Text)
		}
		if err == nil && condition != Reverted {
			r.Forced, err = e.Editor.WithPart(part.Before, r.Forced)
		}
		if err != nil {
			return r, err
		}

		r.Condition = max(r.Condition, condition)
	}

	return r, nil
}

// withParts returns the edit with those of the identified parts that differ between its texts.
func (e Edit) withParts(identities []map[string]string) (Edit, error) {
	for _, identity := range identities {
		before, err := e.Editor.PartIn(identity, e.Before)
		if err != nil {
			return e, err
		}

		left, err := e.Editor.PartIn(before, e.After)
		if err != nil {
			return e, err
		}

		if !maps.Equal(before, left) {
			e.Parts = append(e.Parts, Object{Before: before, Left: left.Digest()})
		}
	}

	return e, nil
}
