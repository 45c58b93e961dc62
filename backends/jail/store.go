package jail

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/host"
)

// A Record is the stored state of a jail. Fields with omitempty may be missing in a file. A
// later version that gives a field another meaning adds the key version.
type Record struct {
	Spec *apijail.Jail `json:"spec" yaml:"spec"`
	// EpairOrdinal is for earlier versions, which named the jail's link by it.
	EpairOrdinal int `json:"epair_ordinal" yaml:"epair_ordinal"`
	// Provisioning is set while the jail is being created and, as far as known, was not
	// started. Otherwise restartPolicy Never could leave it incomplete.
	Provisioning bool `json:"provisioning,omitempty" yaml:"provisioning,omitempty"`
	// Volumes are those that the jail has had, while Provisioning is set. Otherwise it has
	// had all.
	Volumes []string `json:"volumes,omitempty" yaml:"volumes,omitempty"`
	// Ran is how earlier versions recorded Outdated.
	Ran []string `json:"ran,omitempty" yaml:"ran,omitempty"`
	// Address is the assigned address, if the spec has none.
	Address string `json:"address,omitempty" yaml:"address,omitempty"`
	// Image is what the spec's reference resolved to at apply. It is nil for a base image.
	Image *image.Image `json:"image,omitempty" yaml:"image,omitempty"`
	// Instance distinguishes this jail's root from those of deleted jails with the same name.
	Instance int `json:"instance,omitempty" yaml:"instance,omitempty"`
	// Outdated is set until a command that must be restarted has been stopped.
	Outdated bool `json:"outdated,omitempty" yaml:"outdated,omitempty"`
	// Stopped is set by keel stop.
	Stopped bool `json:"stopped,omitempty" yaml:"stopped,omitempty"`
	// Failed is the liveness failure that stopped the jail under restartPolicy Never.
	Failed string `json:"failed,omitempty" yaml:"failed,omitempty"`
	// Finished is set once the restart policy leaves the command stopped.
	Finished *finishedRun `json:"finished,omitempty" yaml:"finished,omitempty"`
	// HadSecrets is set if an earlier spec had sensitive values, which the output may still contain.
	HadSecrets bool `json:"had_secrets,omitempty" yaml:"had_secrets,omitempty"`
	// Next replaces this record after its image is present and this jail is deleted.
	Next *Record `json:"next,omitempty" yaml:"next,omitempty"`
	// Deleting is set before anything is deleted.
	Deleting bool `json:"deleting,omitempty" yaml:"deleting,omitempty"`
}

type finishedRun struct {
	Code *int `json:"code,omitempty" yaml:"code,omitempty"` // nil if unknown
}

// withNext returns the record and its replacement, which both reserve addresses, ports,
// volumes and images. It returns nothing for an unreadable record.
func (r Record) withNext() []Record {
	switch {
	case r.Spec == nil:
		return nil
	case r.Next != nil:
		return []Record{r, *r.Next}
	}
	return []Record{r}
}

// imageID returns the image's dataset, relative to Keel's parent dataset.
func (r *Record) imageID() string {
	if r.Image != nil {
		return r.Image.ID()
	}
	return r.Spec.Spec.Image
}

func (r *Record) address() string { return cmp.Or(r.Spec.Spec.Network.Address, r.Address) }

// had reports whether a volume of the jail existed once.
func (r *Record) had(volume string) bool {
	return !r.Provisioning || slices.Contains(r.Volumes, volume)
}

// A Store stores records as files <name>.yaml, private and synced, in the top directory
// of a tree. Only one agent may use it at a time.
type Store struct{ files *host.Tree }

// NewStore returns a Store for a tree.
func NewStore(files *host.Tree) *Store { return &Store{files} }

const suffix = ".yaml"

// maxRecordSize is the maximum size of a record in bytes.
const maxRecordSize = 8 << 20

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
		err = document.Decoder{Secret: bytes.Contains(data, []byte("sensitive"))}.Decode(v, &r).Err()
	}
	if err != nil {
		return r, err
	}
	if r.Spec.Metadata.Name != name {
		return r, fmt.Errorf("holds the jail %q, which does not match the file name", r.Spec.Metadata.Name)
	}
	r.Outdated, r.Ran = r.Outdated || r.Ran != nil, nil
	for _, one := range r.withNext() {
		if err := v.Get("spec").Locate(nil, one.Spec.Validate()).Err(); err != nil {
			return r, err
		}
		if apijail.CheckAddress(one.address()) != nil || len(one.command().Argv) == 0 || (one.Image == nil) != apijail.IsBaseImage(one.Spec.Spec.Image) {
			return r, errors.New("lacks the address, image or command that was resolved at apply")
		}
		v = v.Get("next")
	}
	return r, nil
}

// Save writes a record and syncs it to disk.
func (s *Store) Save(ctx context.Context, r *Record) error {
	name := r.Spec.Metadata.Name
	data, err := jailapi.Marshal(r, jailapi.YAML)
	if err != nil {
		return fmt.Errorf("write record of %s: %w", name, err)
	}
	mode := fs.FileMode(0o600)
	write := func() error {
		_, err := s.files.Put(ctx, "/"+name+suffix, bytes.NewReader(data), host.Attr{Mode: &mode, Private: true})
		return err
	}
	if err = write(); host.IsNoSpace(err) && (r.Stopped || r.Deleting) {
		_, _ = s.files.Remove(reserveFile) // if this fails, so does the write
		err = write()
	}
	if err != nil {
		return fmt.Errorf("write record of %s: %w", name, err)
	}
	return nil
}

const reserveFile, reserveSize = "/.reserve", 2 << 20

// reserve sets space aside, so that a jail that has filled the disk can still be stopped or
// deleted. The content is random, because the file system may compress it.
func (s *Store) reserve(ctx context.Context) error {
	_, err := s.files.Lstat(reserveFile)
	if host.IsMissing(err) {
		_, err = s.files.Put(ctx, reserveFile, io.LimitReader(rand.Reader, reserveSize), host.Attr{Private: true})
	}
	return err
}

// Remove deletes the record of a jail. A missing record is not an error.
func (s *Store) Remove(name string) error {
	if _, err := s.files.Remove("/" + name + suffix); err != nil {
		return fmt.Errorf("remove record of %s: %w", name, err)
	}
	return nil
}

// retiredSuffix marks the root of a deleted jail that still has to be destroyed.
const retiredSuffix = ".retired"

func (s *Store) retire(ctx context.Context, root string) error {
	_, err := s.files.Put(ctx, "/"+root+retiredSuffix, strings.NewReader(""), host.Attr{Private: true})
	return err
}

func (s *Store) forgetRetired(root string) error {
	_, err := s.files.Remove("/" + root + retiredSuffix)
	return err
}

func (s *Store) retired() (roots []string, err error) {
	files, err := s.files.List("/")
	for _, file := range files {
		if root, ok := strings.CutSuffix(file, retiredSuffix); ok && root != "" {
			roots = append(roots, root)
		}
	}
	return roots, err
}

// freeInstance returns the lowest instance of a jail whose root is not retired.
func (s *Store) freeInstance(name string) (instance int, err error) {
	retired, err := s.retired()
	for slices.Contains(retired, rootName(name, instance)) {
		instance++
	}
	return instance, err
}
