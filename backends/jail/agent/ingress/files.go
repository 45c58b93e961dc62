package ingress

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/core/host"
)

// The names of the configuration files. The directory also contains the certificates, as INGRESS.DIGEST.pem.
const (
	configFile    = "nginx.conf"
	candidateFile = "candidate.conf"
)

const maxFile = 64 << 20

// files is the directory that the nginx jail mounts. Its files are changed in such an order that nginx can start with
// configFile at any time.
type files struct{ *host.Tree }

func (f files) write(ctx context.Context, name string, data []byte) error {
	_, err := f.Put(ctx, name, bytes.NewReader(data), host.Attr{Private: true})
	return err
}

// config returns the content of nginx.conf, or nil if the file does not exist.
func (f files) config() ([]byte, error) {
	text, err := f.Read(configFile, maxFile)
	if host.IsMissing(err) {
		return nil, nil
	}

	return text, err
}

// pairs maps the name of each certificate file to the name of its Ingress.
func (f files) pairs() (map[string]string, error) {
	names, err := f.List("/")
	owners := map[string]string{}
	for _, file := range names {
		if owner, _, _ := strings.Cut(file, "."); owner != "" && strings.HasSuffix(file, ".pem") {
			owners[file] = owner
		}
	}

	return owners, err
}

// installed returns the certificates that nginx.conf refers to, by the name of their Ingress.
func (f files) installed() (map[string]*acme.Pair, error) {
	text, err := f.config()
	if err != nil {
		return nil, err
	}

	owners, err := f.pairs()
	if err != nil {
		return nil, err
	}

	found := map[string]*acme.Pair{}
	for file, owner := range owners {
		if !refersTo(text, file) {
			continue
		}

		data, err := f.Read(file, maxFile)
		if err != nil {
			return nil, err
		}

		found[owner], _ = acme.ParsePair(data) // a damaged file is treated like a missing one
	}

	return found, nil
}

// refersTo reports whether a configuration uses a certificate file.
func refersTo(config []byte, file string) bool {
	return bytes.Contains(config, []byte("/"+file+";"))
}

// prune removes the certificate files that the sites do not use. Call it only when nginx no longer serves those
// certificates.
func (f files) prune(sites []site) error {
	owners, err := f.pairs()
	if err != nil {
		return err
	}

	for file := range owners {
		if slices.ContainsFunc(sites, func(s site) bool { return s.File == file }) {
			continue
		}

		if _, err := f.Remove(file); err != nil {
			return err
		}
	}

	return nil
}
