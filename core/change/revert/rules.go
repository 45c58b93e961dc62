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

// The values of Condition, in ascending order. If Keel changed several keys of a file, for example,
// the file has the highest Condition of those keys.
const (
	// Reverted objects are as they were before.
	Reverted Condition = iota
	// Intact objects are as Keel left them.
	Intact
	// Modified objects were changed after Keel's change. Reverting them would destroy that later change.
	Modified
)

// isIntact reports whether a file is still as Keel left it, so that Keel's change can be reverted
// safely. found, left and now are its states before the change, after the change, and at present.
func isIntact(found *host.FileState, left, now host.Fingerprint) bool {
	// If Keel changed only attributes, newer content is acceptable, provided that the restore keeps
	// the owner and group and adds no permissions. Otherwise the restore could expose the new
	// content, or make it look as if another owner had written it.
	onlyRestricts := found.UID == now.UID && found.GID == now.GID && found.Mode&^now.Mode == 0

	if found.OnlyMetadata() && onlyRestricts {
		return now.SameMetadata(left)
	}

	return now.Equal(left)
}

// An Object holds the states of one item, such as a package or a key in a file, before and after
// Keel changed it. Only the item's handler can interpret the states.
type Object struct {
	// Before is the state in which Keel found the object. Left is the digest of the state in which Keel left it.
	Before handler.ObjectState
	Left   string
}

// Compare takes the object's current state. It reports whether the object is back in its original state, is still as
// Keel left it, or was modified by someone else.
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
	// Before and After are the whole text of the file before and after the edit. If Editor is set, both may be nil.
	Before []byte
	After  []byte

	// Parts are the keys, words or blocks that have changed, and Editor is their handler. If Editor is nil, the edit
	// consists of the lines that differ between Before and After.
	Parts  []Object
	Editor handler.Editor

	// Origin identifies the file that was edited. It may be nil.
	Origin *host.Origin
}

// An EditReversal holds a file's content after Keel's Edit has been removed from it. What others
// have changed elsewhere in the file is preserved.
type EditReversal struct {
	Condition Condition
	// Text keeps the parts of the edit that someone has modified since. Forced reverts those parts too.
	Text   []byte
	Forced []byte
}

// Revert removes the edit from the current text of the file. It returns an error if the handler cannot parse that text,
// or if the result would be a damaged YAML, TOML or JSON file.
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
		e.Before = r.Forced // the earlier text is unknown, so accept every key as a restored one
	}

	return r, structured.CheckMerge(e.Path, e.Before, current, r.Forced)
}

// onlyAdds reports whether the edit only added new keys, blocks or words to the file, and modified
// no existing ones.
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

// withParts returns a copy of e whose Parts lists the keys, blocks or words that the edit changed.
// identities names the candidates, each of which is compared between e.Before and e.After.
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
