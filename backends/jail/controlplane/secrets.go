package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/report"
)

// loadSecretKey returns the key that encrypts Secrets, or nil if there is none. It creates a missing default key file,
// except with etcd: control planes that share a store would each create a different key.
func (s settings) loadSecretKey(ctx context.Context) (*secret.Key, error) {
	path := cmp.Or(s.SecretKeyFile, filepath.Join(s.StateDir, SecretKeyFile))

	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && s.SecretKeyFile == "" {
		if s.Store == "etcd" {
			return nil, nil
		}

		text = []byte(secret.NewKeyText())
		err = localfile.WriteFile(ctx, path, text)
	}

	if err != nil {
		return nil, report.Invalid(fmt.Errorf("secret-key-file: %w", err))
	}

	key, err := secret.ParseKey(string(text))
	if err != nil {
		return nil, report.Invalid(fmt.Errorf("secret-key-file %s %w", path, err))
	}

	return key, nil
}

func putSecret(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadSecret)
	if err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence()

		return c.Secrets().Apply(doc, r.replacing()...)
	})
}

func diffSecret(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadSecret)
	if err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		return c.Secrets().Compare(doc, r.replacing()...), nil
	})
}

func (r *request) replacing() []string { return r.URL.Query()[jailapi.Replacing] }
