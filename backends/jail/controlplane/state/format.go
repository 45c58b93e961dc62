package state

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/statefile/codec"
)

// A migration upgrades the JSON object that is stored under key to the next version of the storage
// format. It edits members, the object's top-level fields, in place.
type migration func(key string, members map[string]json.RawMessage) error

// A schema lists the migrations in order. The first one converts version 1 to version 2.
//
// Every record carries its own version and is converted in memory whenever it is loaded. An upgrade
// therefore rewrites nothing but the meta record, and cannot be interrupted halfway.
type schema []migration

// currentSchema is the history of the store's format. To change a record, append a migration, and
// check in a store of the new version beside those in ../testdata.
//
//   - 1, 2026-12-26: the first format.
func currentSchema() schema { return schema{} }

func (s schema) version() int { return len(s) + 1 }

// Encode returns the stored form of a record, in the current format. The record must be a struct of plain data.
func Encode(record any) []byte {
	data, err := statefile.Format{Version: currentSchema().version()}.Encode(record)
	if err != nil {
		panic(err) // the record types are fixed, so this is a programming error
	}

	return data
}

// Decode parses the content of a store, given by key. If a record is damaged, the error wraps [store.ErrCorrupt]. Any
// other error means that a newer Keel wrote the store, which must then be left untouched.
func Decode(stored map[string][]byte) (*Records, error) {
	return currentSchema().decodeAll(stored)
}

func (s schema) decodeAll(stored map[string][]byte) (*Records, error) {
	records := new(Records)

	// Decode the meta record first. If a newer Keel wrote the store, that is the error to report, because it explains
	// any problem with the other records.
	if data, exists := stored[MetaKey]; exists {
		records.Meta = new(Meta)
		if err := s.decode(MetaKey, data, records.Meta); err != nil {
			return nil, err
		}
	}

	for key, data := range stored {
		if err := s.add(records, key, data); err != nil {
			return nil, err
		}
	}

	return records, nil
}

func (s schema) add(records *Records, key string, data []byte) error {
	// For a key without a slash, kind is the whole key.
	kind := strings.SplitAfterN(key, "/", 2)[0]

	switch kind {
	case MetaKey:
		return nil
	case PositionKey:
		return s.decode(key, data, &records.Position)
	case CAKey:
		return s.decode(key, data, &records.CA)
	case RestoringKey:
		records.Restoring = true
		return s.decode(key, data, &struct{}{})
	case RelocationKey:
		records.Relocation = new(Relocation)
		return s.decode(key, data, records.Relocation)
	case FencedKey:
		return s.decode(key, data, &records.FencedSubnets)
	case NodePrefix:
		return addTo(s, &records.Nodes, key, data)
	case JailPrefix:
		return addTo(s, &records.Jails, key, data)
	case ServicePrefix:
		return addTo(s, &records.Services, key, data)
	case IngressPrefix:
		return addTo(s, &records.Ingresses, key, data)
	case VolumePrefix:
		return addTo(s, &records.Volumes, key, data)
	case MovePrefix:
		return addTo(s, &records.Moves, key, data)
	case SecretPrefix:
		return addTo(s, &records.Secrets, key, data)
	case IdentityPrefix:
		return addTo(s, &records.Identities, key, data)
	case RemovedPrefix:
		return addTo(s, &records.Removed, key, data)
	case TokenPrefix:
		return addTo(s, &records.Tokens, key, data)
	case ServingPrefix:
		return addTo(s, &records.Serving, key, data)
	case AccessPrefix:
		return addTo(s, &records.Access, key, data)
	case RevisionPrefix:
		return addTo(s, &records.Revisions, key, data)
	case TagsPrefix:
		return addTo(s, &records.Tags, key, data)
	case EventPrefix:
		return addTo(s, &records.Events, key, data)
	default:
		return fmt.Errorf("record %s was written by a newer Keel (this build does not know its kind): upgrade Keel",
			key)
	}
}

func addTo[T any](s schema, byName *map[string]T, key string, data []byte) error {
	var record T
	if err := s.decode(key, data, &record); err != nil {
		return err
	}

	if *byName == nil {
		*byName = map[string]T{}
	}

	_, name, _ := strings.Cut(key, "/")
	(*byName)[name] = record

	return nil
}

// decode migrates one record and parses it into the given value. It refuses unknown fields. Documents gain fields
// without a new version of the format, and a build that ignored such a field would drop it from the store and from the
// nodes.
func (s schema) decode(key string, data []byte, into any) error {
	name := "record " + key

	data, err := s.migrate(key, data)
	if err != nil {
		return fmt.Errorf("migrate %s: %w: %w", name, err, store.ErrCorrupt)
	}

	strict := statefile.Format{Version: s.version(), Strict: true}
	err = strict.Decode(name, data, into)
	if !statefile.IsCorrupt(err) {
		return err
	}

	lenient := statefile.Format{Version: s.version()}
	if lenient.Decode(name, data, into) == nil {
		return fmt.Errorf("%s was written by a newer Keel (it has a field that this build does not know): upgrade Keel",
			name)
	}

	return fmt.Errorf("%w: %w", err, store.ErrCorrupt)
}

// migrate converts a record from an older version of the format to the current one. It returns any other record
// unchanged.
func (s schema) migrate(key string, data []byte) ([]byte, error) {
	if len(s) == 0 {
		return data, nil
	}

	var members map[string]json.RawMessage
	older := statefile.Format{Version: s.version() - 1}
	if older.Decode(key, data, &members) != nil {
		return data, nil // the record is current, or decode will report the problem
	}

	var version int
	if err := json.Unmarshal(members[codec.VersionKey], &version); err != nil {
		return nil, err
	}

	delete(members, codec.VersionKey)

	for _, convert := range s[version-1:] {
		if err := convert(key, members); err != nil {
			return nil, err
		}
	}

	return statefile.Format{Version: s.version()}.Encode(members)
}

// MarkRestored prepares the records of a backup for being restored. The nodes may have changed since the backup was
// made. So it flags the record of each node and volume as possibly out of date, with [NodeRecord.Restored] and
// [VolumeRecord.Unconfirmed]. It deletes the records that may no longer be true, such as those of volume moves.
func MarkRestored(stored map[string][]byte) error {
	records, err := Decode(stored)
	if err != nil {
		return err
	}

	for name, node := range records.Nodes {
		node.Restored = true
		stored[NodePrefix+name] = Encode(node)
	}

	for name, volume := range records.Volumes {
		volume.Unconfirmed = true
		volume.BlockReason = ""

		// The node has probably created the empty volume since the backup, so withdraw the permission to start empty.
		if volume.Empty {
			volume.ID = ""
		}

		stored[VolumePrefix+name] = Encode(volume)
	}

	delete(stored, RelocationKey) // finishing it would mark its volumes as confirmed
	delete(stored, FencedKey)     // the fenced nodes may have returned since the backup

	// A move may have advanced since the backup. Resuming it from the recorded phase could delete the wrong copy.
	for id := range records.Moves {
		delete(stored, MovePrefix+id)
	}

	return nil
}
