package inventory

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Merge combines two versions of a stored inventory list when keel undo reverts a change. It starts from the current
// version. It adds the entries of the earlier version that have since been dropped or pruned, because the undo brings
// their objects back. It returns nil if the file is not an inventory list, or cannot be decoded.
func Merge(file string, earlier, now []byte) []byte {
	var before, list List

	if path.Dir(file) != listDir || errors.Join(format().Decode(file, earlier, &before), format().Decode(file, now, &list)) != nil {
		return nil
	}

	isClosed := func(e Entry) bool { return e.Pruned || e.Kept != "" }

	for _, e := range slices.DeleteFunc(before.Entries, isClosed) {
		e.Left = true

		if known := list.Find(e.ID); known == nil {
			list.Entries = append(list.Entries, e)
		} else if isClosed(*known) {
			*known = e
		}
	}

	merged, _ := format().Encode(list) // a list that was decoded can be encoded

	return merged
}

// NoteOverwritten marks the saved original of a file as obsolete. Call it after keel undo has overwritten someone
// else's later version, and pass that version's fingerprint. The undo leaves the file as Keel had written it. Without
// the mark, pruning could therefore not detect that a package upgrade had replaced the file.
func NoteOverwritten(ctx context.Context, tree *host.Tree, file string, lost host.Fingerprint) error {
	s := Open(tree, new(handler.Executor))

	names, err := s.tree.List(objectDir)
	if host.IsMissing(err) {
		return nil
	}

	for _, name := range names {
		id, isHistory := strings.CutSuffix(name, ".json")
		if !isHistory {
			continue
		}

		// An unreadable history is skipped, because its object cannot be pruned either.
		if o, loadErr := s.Object(id, nil, handler.Request{}); loadErr == nil {
			byPath, _ := o.fileRecords()
			err = errors.Join(err, o.noteVersion(ctx, byPath[file], o.sealed(), lost))
		}
	}

	return err
}

// NeededByOthers returns a function that keel undo calls for each record when it reverts the named NodeConfigs. The
// function returns the reason why the record's object must be kept, or "". An object is kept if another NodeConfig
// declares it too, as happens after a rename.
func NeededByOthers(tree *host.Tree, undone []string) func(*host.UndoRecord) string {
	lists, err := Open(tree, nil).Lists()
	holders := map[string]string{} // by path, subject or trait

	for _, list := range lists {
		for _, e := range list.Entries {
			if e.Left || e.Absent || slices.Contains(undone, list.Name) {
				continue
			}

			for _, key := range slices.Concat(e.Files, e.Traits, []string{e.Label}) {
				holders[key] = list.Name
			}
		}
	}

	return func(r *host.UndoRecord) string {
		if err != nil {
			return "another NodeConfig may declare it: " + err.Error()
		}

		for _, key := range keysOf(r) {
			if holders[key] != "" {
				return "NodeConfig " + holders[key] + " declares it"
			}
		}

		return ""
	}
}

// keysOf returns the keys under which NeededByOthers looks up the object of an undo record. For a file, the key is the
// path. Otherwise the keys are the record's subject and the strings that identify its undo script (see
// handler.Script.Traits).
func keysOf(r *host.UndoRecord) []string {
	if r.File != nil {
		return []string{r.Path()}
	}

	keys := []string{r.Subject}

	for _, argument := range r.Command {
		for _, trait := range (handler.Script{Undo: argument}).Traits() {
			keys = append(keys, ID(trait))
		}
	}

	return keys
}
