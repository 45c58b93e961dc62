package inventory

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Merge returns the content that keel undo should write to file, which lists what one NodeConfig
// has applied to the host. The result is the current list (now), plus the items of the earlier list
// that have since been removed, because the undo brings those back. It is nil if file is not such a
// list, or cannot be decoded.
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

// NoteOverwritten records that keel undo has overwritten someone else's version of file; the lost
// argument is its fingerprint. That version, perhaps from a package upgrade, was newer than Keel's
// backup of the original, so pruning must no longer restore the backup.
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

// NeededByOthers keeps keel undo from removing something that another NodeConfig declares too, as
// happens after a rename. undone names the NodeConfigs that are being reverted. The returned
// function gives the reason why a change must not be reverted, or "".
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
				return fmt.Sprintf("NodeConfig %s declares it (if that NodeConfig no longer exists, run keel node prune %[1]s)", holders[key])
			}
		}

		return ""
	}
}

// keysOf returns strings that identify what the undo record r would change, for matching against
// what other NodeConfigs declare. For a file, that is the path. Otherwise it is r.Subject and
// fingerprints of the undo script.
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
