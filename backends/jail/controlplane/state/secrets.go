package state

import (
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/secret"
)

// Secrets holds the Secrets of the cluster, and the key that encrypts them in the store.
type Secrets struct {
	ByName map[string]*Secret

	key *secret.Key // may be nil
}

// A Secret is a [SecretRecord] together with its decrypted values.
type Secret struct {
	SecretRecord

	values apijail.SecretData
	err    error // why the values could not be decrypted
}

func newSecrets(key *secret.Key, records map[string]SecretRecord) Secrets {
	secrets := Secrets{ByName: make(map[string]*Secret, len(records)), key: key}

	for name, record := range records {
		loaded := &Secret{SecretRecord: record}
		loaded.err = key.Open(record.Data, &loaded.values)
		secrets.ByName[name] = loaded
	}

	return secrets
}

const keyRemedy = "give every control plane the same --secret-key-file, or apply the Secret again"

// Lookup returns the decrypted values of the named Secret. It implements [secret.Lookup].
func (s Secrets) Lookup(name string) (apijail.SecretData, error) {
	stored := s.ByName[name]

	switch {
	case stored == nil:
		return nil, secret.Missing(name)
	case stored.err != nil:
		return nil, fmt.Errorf("secret %s cannot be read: %w: %s", name, stored.err, keyRemedy)
	default:
		return stored.values, nil
	}
}

// Bind looks up the Secret values that a spec refers to, and returns them encrypted, or the zero
// value if there are none. The credentials for backups must exist too, but are not part of the
// result.
func (s Secrets) Bind(spec *apijail.Spec, lookup secret.Lookup) (secret.Sealed, error) {
	if _, err := secret.Bind(spec, lookup); err != nil {
		return secret.Sealed{}, err
	}

	bound, err := secret.Bind(new(spec.WithoutBackups()), lookup)
	if err != nil || len(bound.Values) == 0 {
		return secret.Sealed{}, err
	}

	return s.key.Seal(bound.Values)
}

// Values returns the decrypted Secret values that the given version of a jail runs with.
func (s Secrets) Values(jail *Jail) (apijail.SecretValues, error) {
	if jail.values != nil || jail.Secrets.Digest == "" {
		return jail.values, nil
	}

	if err := s.key.Open(jail.Secrets, &jail.values); err != nil {
		return nil, fmt.Errorf("the jail's Secret cannot be read: %w: %s", err, keyRemedy)
	}

	return jail.values, nil
}

// Logins returns the current registry logins of a spec, or nil if the node does not match the spec's nodeSelector.
// Logins are not part of a revision, because a rollback should not bring back an expired password.
func (s Secrets) Logins(spec *apijail.Spec, node *Node) apijail.Logins {
	if len(spec.ImagePullSecrets) == 0 || !node.Labels.Match(spec.NodeSelector) {
		return nil
	}

	// Ignore the error. The node may already have the image, and otherwise it reports that the pull failed.
	logins, _ := secret.Logins(spec, s.Lookup)

	return logins
}

// HasKey reports whether Secrets can be stored.
func (s Secrets) HasKey() bool { return s.key != nil }

// SaveSecret stores a new or changed Secret.
func (s *State) SaveSecret(document *apijail.Secret) error {
	values := document.Values()

	sealed, err := s.Secrets.key.Seal(values)
	if err != nil {
		return err
	}

	record := SecretRecord{Labels: document.Metadata.Labels, Keys: secret.Keys(values), Data: sealed}
	s.journal.Put(SecretPrefix+document.Metadata.Name, record)
	s.Secrets.ByName[document.Metadata.Name] = &Secret{SecretRecord: record, values: values}

	// Registry logins and backup repositories are not part of a jail's generation, so nothing else would cause new
	// assignments to be sent.
	if values[apijail.LoginKey] != nil || values[apijail.RepositoryKey] != nil {
		for _, node := range s.Nodes {
			node.Changed = s.journal.Revision()
		}
	}

	for _, ingress := range s.IngressesOfSecret(document.Metadata.Name) {
		for _, node := range s.NodesOf(ingress) {
			node.Changed = s.journal.Revision()
		}
	}

	return nil
}

// IngressesOfSecret returns the Ingresses that take their passwords from a Secret, sorted by name.
func (s *State) IngressesOfSecret(name string) (users []*Ingress) {
	for _, key := range SortedKeys(s.Ingresses) {
		if ingress := s.Ingresses[key]; !ingress.Deleting && slices.Contains(ingress.Document.Spec.SecretNames(), name) {
			users = append(users, ingress)
		}
	}

	return users
}

// ForgetSecret deletes the record of a Secret.
func (s *State) ForgetSecret(name string) {
	s.journal.Delete(SecretPrefix + name)
	delete(s.Secrets.ByName, name)

	for volume, record := range s.Volumes.records {
		if record.Backup.Secret == name {
			s.Volumes.notify(volume, s.Nodes, s.journal.Revision())
		}
	}
}
