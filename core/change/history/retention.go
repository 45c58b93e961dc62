package history

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// Limits bound the number and total size of the entries in a history. The newest entry is always kept, and so are
// those that are still running or unconfirmed.
type Limits struct {
	// Changes is the maximum number of entries that are not routine.
	Changes int
	// Routine is the maximum number of routine entries: repairs, retries that failed again, and changes that were
	// rolled back.
	Routine int
	// Bytes limits the total size of the entries. Routine entries are removed first, so they never displace other
	// entries.
	Bytes int64
}

// A candidate is a history entry that may be deleted to keep the history within its limits.
type candidate struct {
	number   int
	size     int64
	document string // the name of the entry's first document
}

// trim removes entries until the history is within its limits.
func (s *Store) trim() error {
	changes, routine, size := s.candidates()

	for {
		var victim candidate

		isTooLarge := size > s.Limits.Bytes
		switch {
		case len(routine) > s.Limits.Routine, isTooLarge && len(routine) > 0:
			at := oldestOfMostFrequent(routine)
			victim = routine[at]
			routine = slices.Delete(routine, at, at+1)
		case len(changes) > s.Limits.Changes, isTooLarge && len(changes) > 0:
			victim = changes[0]
			changes = changes[1:]
		default:
			return nil
		}

		if err := s.remove(victim.number); err != nil {
			return err
		}

		size -= victim.size
	}
}

// candidates returns the entries that may be removed, oldest first, and their total size in bytes. Routine entries,
// such as repairs of drift, are returned in a list of their own; see Entry.isRoutine.
func (s *Store) candidates() (changes, routine []candidate, size int64) {
	isUndecided := func(d *Document) bool { return d.Watchdog != "" }

	for e, err := range s.All() {
		isUnknown := err != nil && !statefile.IsCorrupt(err) && !statefile.IsMissing(err)
		if isUnknown || s.isRunning(e.Number) || slices.ContainsFunc(e.Documents, isUndecided) {
			continue
		}

		c := candidate{number: e.Number, size: s.sizeOf(e.Number)}
		size += c.size

		if len(e.Documents) > 0 {
			c.document = e.Documents[0].Name
		}

		if err == nil && e.isRoutine() {
			routine = append(routine, c)
		} else {
			changes = append(changes, c)
		}
	}

	slices.Reverse(changes)
	slices.Reverse(routine)

	return changes, routine, size
}

func (s *Store) sizeOf(number int) (size int64) {
	files, _ := s.Log(number).Files()

	for _, file := range files {
		info, _ := s.tree.Lstat(file) // an unreadable file adds 0 bytes
		size += info.Size()
	}

	return size
}

// oldestOfMostFrequent chooses the history entry to delete next, and returns its index in all. It
// picks the oldest entry of the document with the most entries, so that one busy document cannot
// push the others out of the history.
func oldestOfMostFrequent(all []candidate) (at int) {
	counts := map[string]int{}
	for _, c := range all {
		counts[c.document]++
	}

	for i, c := range all {
		if counts[c.document] > counts[all[at].document] {
			at = i
		}
	}

	return at
}

// eraseSecrets keeps old Secret values from piling up in the history. For each secret file that the
// new entry e changed, it erases the backups in older entries. If e removed the file, it erases all
// backups. It also updates i.Secrets, the list of secret files.
func (s *Store) eraseSecrets(ctx context.Context, e *Entry, records []*host.UndoRecord, i *index) (err error) {
	isSensitive := map[string]bool{}
	for _, d := range DocumentsOf(records) {
		isSensitive[d.Name] = d.Sensitive
	}

	isRemoved := map[string]bool{} // has a key for each changed path that may hold a Secret
	isRotated := map[string]bool{}

	for _, r := range records {
		heldSecret := slices.Contains(i.Secrets, r.Path())
		mayHoldSecret := r.IsOwn() && isSensitive[r.Document]

		if r.File == nil || r.Void || r.File.OnlyMetadata() {
			continue
		}

		if heldSecret || mayHoldSecret || r.Secret {
			isRemoved[r.Path()] = r.After != nil && r.After.Absent
			isRotated[r.Path()] = isRotated[r.Path()] || !e.repairs(r)
		}

		if r.Secret && !heldSecret {
			i.Secrets = append(i.Secrets, r.Path())
		}
	}

	if len(isRemoved) == 0 {
		return nil
	}

	// Forget the removed paths, because a later file at the same path does not hold that Secret.
	i.Secrets = slices.DeleteFunc(i.Secrets, func(path string) bool { return isRemoved[path] })

	for other := range s.All() {
		copies, _ := s.Log(other.Number).Records() // after an error, use the readable records

		for _, r := range copies {
			removed, changed := isRemoved[r.Path()]
			// If e only corrected drift in a file, the backup from the Secret's last rotation is
			// kept, because an undo of that rotation needs it.
			isSuperseded := isRotated[r.Path()] || (changed && other.repairs(r))
			isObsolete := removed || (isSuperseded && other.Number < e.Number)

			if isObsolete && (r.Backup != nil || r.Result != nil) {
				err = errors.Join(err, r.Log().Erase(ctx, r))
			}
		}
	}

	return err
}
