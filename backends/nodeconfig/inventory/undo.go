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

// Merge returns a stored list with the entries of an earlier version that it has lost, for an undo that brings
// their objects back. It returns nil for any other file.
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

	merged, _ := format().Encode(list) // it was decoded

	return merged
}

// NoteOverwritten marks the original of a file as obsolete, after an undo has replaced a later version. The file
// is as Keel left it again, so pruning could not tell that its package has been upgraded.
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

		// What is unreadable cannot be pruned either.
		if o, loadErr := s.Object(id, nil, handler.Request{}); loadErr == nil {
			byPath, _ := o.fileRecords()
			err = errors.Join(err, o.noteVersion(ctx, byPath[file], o.sealed(), lost))
		}
	}

	return err
}

// NeededByOthers returns a function that says why the object of a record must stay when the named NodeConfigs
// are undone, or "". Another one may declare it too, as after a rename.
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

// keysOf returns the texts by which an Entry would name the object of a record.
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
