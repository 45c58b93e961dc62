package jail

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/host"
)

// A Record is the stored state of a jail. Fields with omitempty may be missing in a file. A
// later version that gives a field another meaning adds the key version.
type Record struct {
	Spec *apijail.Jail `yaml:"spec"`
	// EpairOrdinal is for earlier versions, which named the jail's link by it.
	EpairOrdinal int `yaml:"epair_ordinal"`
	// Provisioning is set while the jail is being created and, as far as known, was not
	// started. Otherwise restartPolicy Never could leave it incomplete.
	Provisioning bool `yaml:"provisioning,omitempty"`
	// Volumes are those that the jail has had, while Provisioning is set. Otherwise it has
	// had all.
	Volumes []string `yaml:"volumes,omitempty"`
	// Ran is the command that was started last, if the spec has changed it since.
	Ran []string `yaml:"ran,omitempty"`
	// Deleting is set before anything is deleted.
	Deleting bool `yaml:"deleting,omitempty"`
}

// had reports whether a volume of the jail existed once.
func (r *Record) had(volume string) bool {
	return !r.Provisioning || slices.Contains(r.Volumes, volume)
}

// ran returns the value of Ran for a new spec.
func (r *Record) ran(next *apijail.Jail) []string {
	last := r.Ran
	if last == nil {
		last = r.Spec.Spec.Command
	}
	if r.Provisioning || slices.Equal(last, next.Spec.Command) {
		return nil
	}
	return last
}

// A Store stores records as files <name>.yaml, private and synced, in the top directory
// of a tree. Only one agent may use it at a time.
type Store struct{ files *host.Tree }

// NewStore returns a Store for a tree.
func NewStore(files *host.Tree) *Store { return &Store{files} }

const suffix = ".yaml"

// maxRecordSize is the maximum size of a record in bytes.
const maxRecordSize = 1 << 20

// Load returns all records by name, and for each that cannot be read the reason. Keel
// deletes jails according to records, so nothing is known of a jail without a readable one.
// Other files are ignored.
func (s *Store) Load(ctx context.Context) (records map[string]Record, unreadable map[string]error, err error) {
	files, err := s.files.List("/")
	if err != nil {
		return nil, nil, fmt.Errorf("read records: %w", err)
	}
	records, unreadable = map[string]Record{}, map[string]error{}
	for _, file := range files {
		name, ok := strings.CutSuffix(file, suffix)
		if !ok || strings.HasPrefix(file, ".") {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		r, err := s.read(name)
		if err != nil {
			unreadable[name] = err
			continue
		}
		records[name] = r
	}
	return records, unreadable, nil
}

// ErrUnreadable is the error for a jail whose record cannot be read.
var ErrUnreadable = errors.New("fix it, or move it away and Keel no longer manages the jail")

// read returns one record. fs.ErrNotExist: there is none.
func (s *Store) read(name string) (r Record, err error) {
	file := "/" + name + suffix
	var data []byte
	if _, err = s.files.Lstat(file); err == nil {
		data, err = s.files.Read(file, maxRecordSize)
		if errors.Is(err, fs.ErrNotExist) {
			err = errors.New("is a symlink, and its target is missing") // the record is not
		}
	}
	if err == nil {
		r, err = parseRecord(data, name)
	}
	if err != nil {
		return r, fmt.Errorf("record %s: %w: %w", name+suffix, err, ErrUnreadable)
	}
	return r, nil
}

// parseRecord parses the record of the named jail.
func parseRecord(data []byte, name string) (r Record, err error) {
	v, err := document.ReadOne(data)
	if err == nil && v == nil {
		err = errors.New("is empty")
	}
	if version := v.Get("version"); version != nil {
		return r, fmt.Errorf("a newer version of Keel wrote it (version %s): start that one", document.Quote(version.Text))
	}
	if err == nil {
		err = document.Decoder{}.Decode(v, &r).Err()
	}
	if err != nil {
		return r, err
	}
	if r.Spec.Metadata.Name != name {
		return r, fmt.Errorf("holds the jail %q, which does not match the file name", r.Spec.Metadata.Name)
	}
	return r, v.Get("spec").Locate(nil, r.Spec.Validate()).Err()
}

// Save writes a record and syncs it to disk.
func (s *Store) Save(ctx context.Context, r *Record) error {
	name := r.Spec.Metadata.Name
	data, err := yaml.Marshal(r)
	if err != nil {
		return fmt.Errorf("write record of %s: %w", name, err)
	}
	mode := fs.FileMode(0o600)
	_, err = s.files.Put(ctx, "/"+name+suffix, bytes.NewReader(data), host.Attr{Mode: &mode, Private: true})
	if err != nil {
		return fmt.Errorf("write record of %s: %w", name, err)
	}
	return nil
}

// Remove deletes the record of a jail. A missing record is not an error.
func (s *Store) Remove(name string) error {
	if _, err := s.files.Remove("/" + name + suffix); err != nil {
		return fmt.Errorf("remove record of %s: %w", name, err)
	}
	return nil
}
