package metadata

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const (
	metadataFile = "/identity.json"
	recordSuffix = ".volume.json"
)

func format() statefile.Format { return statefile.Format{Version: 1} }

// A record is the second copy of a volume's metadata, which is kept in the agent's state directory.
// The first copy is stored next to the volume's data.
type record struct {
	Metadata Volume `json:"metadata,omitzero"`

	// Arriving is the announced metadata of a dataset that is about to be created, or to get a new identity. It is
	// recorded here first, because the file beside the data cannot be written before the dataset exists.
	Arriving Volume `json:"arriving,omitzero"`
}

// ErrDamaged is wrapped by the error for metadata that is missing, is malformed, or differs from the host's duplicate.
var ErrDamaged = jailapi.NewError(jailapi.Conflict, "the volume's identity is damaged")

// A Store reads and writes the metadata of all volumes of a host. It is safe for concurrent use.
type Store struct {
	files  *host.Tree
	beside func(volume string) string

	mu    sync.Mutex // guards the files
	load  sync.Once
	known sync.Map // the last known Volume, by name
}

// NewStore returns a Store that saves each volume's metadata in two places. The original is next to the volume's data,
// in the directory that the beside function returns. A duplicate is in the top directory of the given tree. If the
// function is nil, only the duplicate is saved.
func NewStore(files *host.Tree, beside func(volume string) string) *Store {
	return &Store{files: files, beside: beside}
}

// Known returns the last known metadata of all volumes, including volumes that are missing now. It reads the disk only
// once.
func (s *Store) Known() map[string]Volume {
	s.load.Do(func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		entries, _ := s.files.List("/") // after an error, Get adds the volumes one by one

		for _, entry := range entries {
			if volume, isRecord := strings.CutSuffix(entry, recordSuffix); isRecord {
				_, _, _ = s.read(volume)
			}
		}
	})

	all := map[string]Volume{}
	for volume, meta := range s.known.Range {
		all[volume.(string)] = meta.(Volume)
	}

	return all
}

// Had reports whether the host has a record of the volume, which means that the volume once existed here and was never
// deleted. It also returns true if the record cannot be read.
func (s *Store) Had(volume string) bool {
	stored, err := s.loadRecord(volume)

	return err != nil || stored.Metadata.ID != ""
}

func (s *Store) loadRecord(volume string) (stored record, err error) {
	err = format().Load(s.files, volume+recordSuffix, &stored)

	switch {
	case statefile.IsMissing(err):
		return record{}, nil
	case statefile.IsCorrupt(err), err == nil && !stored.Metadata.IsValid() && !stored.Arriving.IsValid():
		return record{}, damaged(volume, volume+recordSuffix+" in the agent's state directory is damaged")
	default:
		return stored, err
	}
}

func damaged(volume, cause string) error {
	return ErrDamaged.Withf("%s, so this may not be the data of volume %s: check that the right disk is mounted; "+
		"to use this data anyway, and lose any newer data in another copy, run keel volume promote %[2]s", cause, volume)
}

// Get returns the metadata of an existing volume, or the zero value if the volume has never had
// metadata. If the error is ErrDamaged, Get still returns the spare copy of the metadata from the
// agent's state directory.
func (s *Store) Get(volume string) (Volume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	meta, _, err := s.read(volume)

	return meta, err
}

// read loads a volume's metadata, and checks it against the spare copy in the agent's state
// directory. isSaved is true if the files already match the result, so that nothing needs to be
// written.
func (s *Store) read(volume string) (meta Volume, isSaved bool, err error) {
	defer func() {
		if meta.ID != "" {
			s.known.Store(volume, meta)
		}
	}()

	stored, recordErr := s.loadRecord(volume)
	if recordErr != nil && !errors.Is(recordErr, ErrDamaged) {
		return Volume{}, false, recordErr
	}

	path := ""
	err = fs.ErrNotExist

	if s.beside != nil {
		path = s.beside(volume) + metadataFile
		err = format().LoadFile(path, &meta)
	}

	expected := stored.Metadata
	isMissing := statefile.IsMissing(err)

	switch {
	case isMissing && stored.Arriving.ID != "":
		return stored.Arriving, false, nil
	case isMissing && (s.beside == nil || expected.ID == ""):
		return expected, true, recordErr
	case isMissing:
		return expected, false, damaged(volume, path+" is missing")
	case statefile.IsCorrupt(err), err == nil && !meta.IsValid():
		return expected, false, damaged(volume, path+" is damaged")
	case err != nil:
		return expected, false, err
	case expected.ID == "", meta.VolumeIdentity == expected.VolumeIdentity, meta.VolumeIdentity == stored.Arriving.VolumeIdentity:
		return meta, isSame(stored, record{Metadata: meta}), nil
	default:
		return expected, false, damaged(volume, fmt.Sprintf("%s has the identity %s instead of %s",
			path, meta.Text(), expected.Text()))
	}
}

func isSame[T Volume | record](a, b T) bool {
	first, _ := json.Marshal(a) // plain data
	second, _ := json.Marshal(b)

	return bytes.Equal(first, second)
}

// Update applies a change to the metadata of an existing volume, and returns the result. It writes nothing if the files
// are already up to date, or if the result has no ID. The change must not alter an existing ID or epoch; use Put for
// that.
func (s *Store) Update(ctx context.Context, volume string, change func(*Volume)) (Volume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	before, isSaved, err := s.read(volume)
	if err != nil {
		return before, err
	}

	after := before
	change(&after)

	if after.ID == "" || (isSaved && isSame(before, after)) {
		return after, nil
	}

	return after, s.write(ctx, volume, after)
}

// Announce saves in advance the metadata that a volume is about to get. Metadata is stored in two
// files, and Get normally reports a mismatch between them as damage. After Announce, Get accepts
// the mismatch that a crash during the change could leave. Pass the zero Volume to cancel.
func (s *Store) Announce(ctx context.Context, volume string, arriving Volume) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	stored, err := s.loadRecord(volume)
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}

	stored.Arriving = arriving
	if stored.Metadata.ID == "" && arriving.ID == "" {
		return s.forget(volume)
	}

	return s.saveRecord(ctx, volume, stored)
}

// Put replaces the metadata of an existing volume, even if the old metadata is damaged. To change
// the ID or the Epoch, call Announce first. Put writes two files, and a crash between them would
// otherwise make Get report the volume as damaged.
func (s *Store) Put(ctx context.Context, volume string, meta Volume) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.write(ctx, volume, meta)
}

func (s *Store) write(ctx context.Context, volume string, meta Volume) error {
	if s.beside != nil {
		save := func() error { return format().SaveFile(ctx, s.beside(volume)+metadataFile, meta) }

		if err := (storage.Ballast{Files: s.files}).Use(save); err != nil {
			return err
		}
	}

	if err := s.saveRecord(ctx, volume, record{Metadata: meta}); err != nil {
		return err
	}

	s.known.Store(volume, meta)

	return nil
}

func (s *Store) saveRecord(ctx context.Context, volume string, stored record) error {
	return storage.Ballast{Files: s.files}.Use(func() error {
		return format().Save(ctx, s.files, volume+recordSuffix, stored, host.Attr{Private: true})
	})
}

// Forget removes the metadata of a volume that was deleted.
func (s *Store) Forget(volume string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.forget(volume)
}

func (s *Store) forget(volume string) error {
	s.known.Delete(volume)

	return format().Remove(s.files, volume+recordSuffix)
}
