package history

import (
	"path"
	"slices"

	"github.com/tlspu/keel/core/host"
)

// trimCopies deletes the copies of packages (host.PackageCopies) that no undo or rollback is meant to use any longer.
// They are large, so it keeps only those of the latest change that has any, and those of undecided changes. A failed
// change has usually restored its packages, so it does not displace the successful change before it. The latest
// incomplete rollback keeps its copies too, because they are the only way to complete it.
func (s *Store) trimCopies() {
	dirs, _ := s.tree.List(host.PackageCopies) // most hosts have none
	if len(dirs) == 0 {
		return
	}

	needed, isKnown := s.neededCopies()

	for _, dir := range dirs {
		if dir := path.Join(host.PackageCopies, dir); isKnown && !slices.Contains(needed, dir) {
			_ = s.tree.RemoveFlat(dir) // the next change tries again
		}
	}
}

// neededCopies returns the directories of the copies to keep. The result isKnown is false if a relevant entry of the
// history is unreadable.
func (s *Store) neededCopies() (needed []string, isKnown bool) {
	hasLatest := false
	hasFailure := false
	hasIncomplete := false
	related := map[int]bool{} // the first attempt of the latest change, and the change that it undoes

	for e, err := range s.All() {
		isUndecided := s.isRunning(e.Number) || slices.ContainsFunc(e.Documents, func(d *Document) bool { return d.Watchdog != "" })
		isInEffect := slices.ContainsFunc(e.Documents, func(d *Document) bool { return d.Result.InEffect() })
		isFailure := !slices.ContainsFunc(e.Documents, func(d *Document) bool { return d.Result != Failed })
		isDisplaced := hasLatest || (hasFailure && isFailure)
		isCandidate := isInEffect && (!isDisplaced || related[e.Number])

		if err != nil && !hasLatest {
			return nil, false
		}

		isIncomplete := !hasIncomplete && slices.ContainsFunc(e.Documents, func(d *Document) bool { return d.Result == PartlyUndone })
		if !isUndecided && !isCandidate && !isIncomplete {
			continue
		}

		records, err := s.Log(e.Number).Records()
		if err != nil {
			return nil, false
		}

		own := copiesIn(records)
		needed = append(needed, own...)

		hasIncomplete = hasIncomplete || (isIncomplete && len(own) > 0)

		if len(own) > 0 && isCandidate && !hasLatest && !isUndecided {
			hasLatest = !isFailure
			hasFailure = true
			related[e.Undoes] = true

			for _, d := range e.Documents {
				related[d.RetryOf] = true
			}
		}
	}

	return needed, true
}

// copiesIn returns the directories of the copies of packages that the records refer to.
func copiesIn(records []*host.UndoRecord) (dirs []string) {
	for _, r := range records {
		for _, c := range r.Transaction() {
			if c.Copy != "" && !r.Void {
				dirs = append(dirs, path.Dir(c.Copy))
			}
		}
	}

	return slices.Compact(dirs)
}
