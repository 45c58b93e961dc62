package state

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
)

// BeginEra gives the records of a backup a later [Meta.Era] than their own, and at least the given one.
func BeginEra(stored map[string][]byte, era int64) error {
	var meta Meta
	if err := currentSchema().decode(MetaKey, stored[MetaKey], &meta); err != nil {
		return err
	}

	meta.Era = max(era, meta.Era+1)
	stored[MetaKey] = Encode(meta)

	return nil
}

// NameTerm puts the store's era into the name of a term, so that each node's position tells which one it follows.
func NameTerm(records *Records, unique string) string {
	if records.Meta == nil || records.Meta.Era == 0 {
		return unique
	}

	return fmt.Sprintf("%s@%d", unique, records.Meta.Era)
}

// EraOf returns the [Meta.Era] of the store that a position is from.
func EraOf(position clusterapi.Position) int64 {
	_, suffix, _ := strings.Cut(position.Term, "@")
	era, _ := strconv.ParseInt(suffix, 10, 64) // the first era has no suffix

	return era
}
