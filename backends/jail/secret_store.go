package jail

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/secret"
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

// A secretStore has the Secrets that were applied to this host. Those of a cluster are not among them.
// It is safe for concurrent use, and readers never wait for the disk.
type secretStore struct {
	files   *host.Tree
	writing sync.Mutex

	mu      sync.Mutex
	entries map[string]secretEntry // by name
}

type secretEntry struct {
	storedSecret

	readErr error
}

// loadSecrets reads all Secrets. One that is unreadable keeps its error until it is applied again.
func (s *Store) loadSecrets() (*secretStore, error) {
	names, err := s.list(secretSuffix)
	if err != nil {
		return nil, fmt.Errorf("read secrets: %w", err)
	}

	secrets := &secretStore{files: s.files, entries: map[string]secretEntry{}}

	for _, name := range names {
		var entry secretEntry

		err := secretFormat().Load(s.files, name+secretSuffix, &entry.storedSecret)
		switch {
		case statefile.IsCorrupt(err): // the error could quote the file
			entry = secretEntry{readErr: fmt.Errorf("the file of secret %s is damaged: apply it again", name)}
		case err != nil:
			entry = secretEntry{readErr: fmt.Errorf("read secret %s: %w", name, err)}
		}

		secrets.entries[name] = entry
	}

	return secrets, nil
}

func (s *secretStore) get(name string) (entry secretEntry, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	entry, exists = s.entries[name]

	return entry, exists
}

func (s *secretStore) names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Sorted(maps.Keys(s.entries))
}

// lookup is a secret.Lookup.
func (s *secretStore) lookup(name string) (apijail.SecretData, error) {
	entry, exists := s.get(name)
	if !exists {
		return nil, secret.Missing(name)
	}

	return entry.Data, entry.readErr
}

// put stores a Secret, and reports whether it differs from the stored one.
func (s *secretStore) put(ctx context.Context, name string, next storedSecret) (changed bool, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()

	old, exists := s.get(name)

	same := secret.Equal(old.Data, next.Data) && maps.Equal(old.Labels, next.Labels)
	if exists && old.readErr == nil && same {
		return false, nil
	}

	private := host.Attr{Mode: new(fs.FileMode(0o600)), Private: true}
	if err := secretFormat().Save(ctx, s.files, name+secretSuffix, next, private); err != nil {
		return false, fmt.Errorf("write secret %s: %w", name, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.entries[name] = secretEntry{storedSecret: next}

	return true, nil
}

func (s *secretStore) remove(name string) error {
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
