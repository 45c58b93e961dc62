package regression

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"slices"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// Dir holds one Pending record for each document whose changes have no verdict yet.
const Dir = "/var/lib/keel/baselines"

// Pending describes changes of a document that have no verdict yet. If their run is killed, or fails before its
// restarts, the next run can no longer observe what worked before them, and takes that from this record.
type Pending struct {
	Document string `json:"document"`
	// Changes are the numbers of the history entries that a rollback must revert, oldest first.
	Changes []int `json:"changes"`
	// Checks are the names of the checks that passed before those changes.
	Checks []string `json:"checks,omitempty"`
	// Backends are those of each proxy before the changes, by the name of its check.
	Backends map[string]Backends `json:"backends,omitempty"`
	// Caller is the SSH login that some of those checks test, or the zero value.
	Caller session.Caller `json:"caller,omitzero"`
	// Units are the full names of the affected units that ran before those changes.
	Units []string `json:"units,omitempty"`
}

func format() statefile.Format { return statefile.Format{Version: 1} }

// A Store holds the Pending records of a host.
type Store struct {
	tree *host.Tree

	files    []string
	isListed bool
}

// Open returns the Store of a host. It reads nothing yet.
func Open(tree *host.Tree) *Store { return &Store{tree: tree.Own()} }

// fileOf hashes the name of a document, which may be too long for a file or contain slashes.
func fileOf(document string) string {
	return fmt.Sprintf("%s/%.16x.json", Dir, sha256.Sum256([]byte(document)))
}

// Had reports whether a document had a record when Had was first called. It lists Dir only once, so that a pass over
// many unchanged documents stays cheap.
func (s *Store) Had(document string) bool {
	if !s.isListed {
		s.files, _ = s.tree.List(Dir) // usually it is missing, and Load reports any other error
		s.isListed = true
	}

	return len(s.files) > 0 && slices.Contains(s.files, path.Base(fileOf(document)))
}

// Load returns the record of a document. If that is missing or corrupt, the result has no Changes.
func (s *Store) Load(document string) (Pending, error) {
	var p Pending

	err := format().Load(s.tree, fileOf(document), &p)
	if statefile.IsMissing(err) || statefile.IsCorrupt(err) {
		return Pending{}, nil
	}

	return p, err
}

// Save stores a record durably.
func (s *Store) Save(ctx context.Context, p Pending) error {
	return format().Save(ctx, s.tree, fileOf(p.Document), p, host.Attr{Parents: 0o755})
}

// Remove deletes the record of a document, if there is one.
func (s *Store) Remove(document string) error { return format().Remove(s.tree, fileOf(document)) }
