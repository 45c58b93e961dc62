package state

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
)

// BeginEra raises the [Meta.Era] in the records of a backup that is about to be restored. That number lets nodes
// distinguish the restored control plane from the former one. The new era is the given one, or the backup's era plus
// one if that is higher.
func BeginEra(stored map[string][]byte, era int64) error {
	var meta Meta
	if err := currentSchema().decode(MetaKey, stored[MetaKey], &meta); err != nil {
		return err
	}

	meta.Era = max(era, meta.Era+1)
	stored[MetaKey] = Encode(meta)

	return nil
}

// NameTerm returns the name of a new term of leadership. The name is the given unique string, followed by "@ERA" if the
// store has ever been restored. Nodes report the term in their position, so [EraOf] can tell which era a node follows.
func NameTerm(records *Records, unique string) string {
	if records.Meta == nil || records.Meta.Era == 0 {
		return unique
	}

	return fmt.Sprintf("%s@%d", unique, records.Meta.Era)
}

// EraOf returns the [Meta.Era] of the store that a position is from. The position identifies a write to a store, and
// the era is a number that increases with each restore.
func EraOf(position clusterapi.Position) int64 {
	_, suffix, _ := strings.Cut(position.Term, "@")
	era, _ := strconv.ParseInt(suffix, 10, 64) // the first era has no suffix

	return era
}
