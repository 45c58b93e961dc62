package secret

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const secretSuffix = ".secret.json"

func secretFormat() statefile.Format { return statefile.Format{Version: 1, Strict: true} }

// storedSecret is the content of a Secret's file.
type storedSecret struct {
	Labels map[string]string  `json:"labels,omitempty"`
	Data   apijail.SecretData `json:"data"`
}

// A Store holds the Secrets that were applied directly to this host, but not the Secrets of a cluster. It is safe for
// concurrent use. Reads are served from memory, so they never wait for the disk.
type Store struct {
	files   *host.Tree
	writing sync.Mutex

	mu      sync.Mutex
	entries map[string]Entry // by name
}

// An Entry is a stored Secret. If the Secret's file could not be read, Err says why.
type Entry struct {
	storedSecret

	Err error
}

// OpenStore loads the Secrets in the top directory of a tree. An unreadable Secret does not make OpenStore fail.
// Instead, its Entry holds the error until the Secret is applied again.
func OpenStore(files *host.Tree) (*Store, error) {
	listed, err := files.List("/")
	if err != nil {
		return nil, fmt.Errorf("read secrets: %w", err)
	}

	secrets := &Store{files: files, entries: map[string]Entry{}}

	for _, file := range listed {
		name, isSecret := strings.CutSuffix(file, secretSuffix)
		if !isSecret || strings.HasPrefix(file, ".") {
			continue
		}

		var entry Entry

		err := secretFormat().Load(files, name+secretSuffix, &entry.storedSecret)
		switch {
		case statefile.IsCorrupt(err): // the error could quote the file
			entry = Entry{Err: fmt.Errorf("the file of secret %s is damaged: apply the Secret again", name)}
		case err != nil:
			entry = Entry{Err: fmt.Errorf("read secret %s: %w", name, err)}
		}

		secrets.entries[name] = entry
	}

	return secrets, nil
}

// Get returns the named Secret. The caller must not modify the maps in the entry.
func (s *Store) Get(name string) (entry Entry, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	entry, exists = s.entries[name]

	return entry, exists
}

// Names returns the names of all Secrets, sorted.
func (s *Store) Names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Sorted(maps.Keys(s.entries))
}

// Lookup returns the values of a stored Secret. It can be used as a [Lookup].
func (s *Store) Lookup(name string) (apijail.SecretData, error) {
	entry, exists := s.Get(name)
	if !exists {
		return nil, Missing(name)
	}

	return entry.Data, entry.Err
}

// Put stores a Secret, and reports whether that changed anything.
func (s *Store) Put(ctx context.Context, doc *apijail.Secret) (changed bool, err error) {
	name := doc.Metadata.Name
	next := storedSecret{Labels: doc.Metadata.Labels, Data: doc.Values()}

	s.writing.Lock()
	defer s.writing.Unlock()

	old, exists := s.Get(name)

	same := Equal(old.Data, next.Data) && maps.Equal(old.Labels, next.Labels)
	if exists && old.Err == nil && same {
		return false, nil
	}

	private := host.Attr{Mode: new(fs.FileMode(0o600)), Private: true}
	if err := secretFormat().Save(ctx, s.files, name+secretSuffix, next, private); err != nil {
		return false, fmt.Errorf("write secret %s: %w", name, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.entries[name] = Entry{storedSecret: next}

	return true, nil
}

// Remove deletes a Secret. It is not an error if the Secret does not exist.
func (s *Store) Remove(name string) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	if err := secretFormat().Remove(s.files, name+secretSuffix); err != nil {
		return fmt.Errorf("delete secret %s: %w", name, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.entries, name)

	return nil
}
