// Package dns01 defines the interface of the DNS providers that publish ACME DNS-01 challenges.
//
// A [Provider] adds and removes one [Record] at a time, and a [Factory] creates a Provider from [Settings]. The
// providers are implemented in plugins/dns, and backends/acme calls them when it orders a certificate.
package dns01

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/localfile"
)

// TTL is the time to live of challenge records.
const TTL = time.Minute

// A Record is one value of a TXT record. Zone and Name are in lower case and end with a dot.
// Name is in Zone, and CNAMEs have already been followed.
type Record struct {
	Zone  string `json:"zone"`
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Relative returns the name without its zone, or "" if the name is the zone itself.
func (r Record) Relative() string {
	return strings.TrimSuffix(strings.TrimSuffix(r.Name, r.Zone), ".")
}

// A Provider changes TXT records. Both methods keep any other values that the same name has.
//
// Other values must stay because a domain and its wildcard use the same name at the same time. A Provider keeps no
// state between calls, because after a crash a different process removes the record, and may repeat a removal. It
// returns an error if the search for a record fails. Some libraries treat that as a missing record, which would then
// never be removed. It passes the context to each request, because the agent limits the duration of each call with it.
type Provider interface {
	// Add publishes a record. It need not wait for propagation.
	Add(ctx context.Context, r Record) error
	// Remove deletes a record, which an earlier process may have added. A missing record is
	// not an error.
	Remove(ctx context.Context, r Record) error
}

// A Factory validates settings and returns a Provider. It does not use the network.
type Factory func(context.Context, Settings) (Provider, error)

// Settings are the variables of a provider, including its credentials.
type Settings map[string]string

// Load returns the environment variables that start with the provider's name, such as ACME_DNS_ for acme-dns. If a file
// is named, its NAME=VALUE lines are added and take precedence.
func Load(ctx context.Context, provider, file string) (Settings, error) {
	settings := Settings{}
	prefix := strings.ToUpper(strings.ReplaceAll(provider, "-", "_")) + "_"
	for _, entry := range os.Environ() {
		if name, value, _ := strings.Cut(entry, "="); strings.HasPrefix(name, prefix) {
			settings[name] = value
		}
	}

	if file == "" {
		return settings, nil
	}

	fromFile, err := LoadFile(ctx, file)
	maps.Copy(settings, fromFile)

	return settings, err
}

// LoadFile reads settings from a file of NAME=VALUE lines. It fails if anyone but the file's owner has access to the
// file. Empty lines and lines that begin with # are skipped. A value may be in single or double quotes, and nothing in
// it is expanded.
func LoadFile(ctx context.Context, file string) (Settings, error) {
	settings := Settings{}
	data, err := ReadSecret(ctx, file)

	// A dotenv library is not used, because those expand $ in values, and quote invalid lines in their errors.
	assignment := regexp.MustCompile(`^(\w+)=(?:"(.*)"|'(.*)'|(.*))$`)
	for i, line := range strings.Split(string(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		match := assignment.FindStringSubmatch(line)
		if match == nil {
			return nil, fmt.Errorf("%s: line %d must have the form NAME=VALUE", file, i+1)
		}

		name := match[1]
		settings[name] = match[2] + match[3] + match[4] // at most one of the three groups is not empty
	}

	return settings, err
}

// ReadSecret reads a file, and fails if anyone but its owner has access to it.
func ReadSecret(ctx context.Context, file string) ([]byte, error) {
	info, err := os.Stat(file)
	if err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s is accessible to other users: run chmod 600 %[1]s", file)
	}

	data, err := localfile.ReadEntry(ctx, file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}

	return data, nil
}

// Require returns an error that names the variables that are not set.
func (s Settings) Require(names ...string) error {
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s[name] != "" })
	if len(missing) > 0 {
		return fmt.Errorf("settings are missing: add %s to the dns-credentials file or the agent's environment",
			strings.Join(missing, ", "))
	}

	return nil
}

// Redact replaces the value of each setting in a message with $NAME. It skips addresses, paths, algorithms, and values
// that are too short to be credentials.
func (s Settings) Redact(text string) string {
	const minSecret = 6
	public := regexp.MustCompile(`_(ENDPOINT|NAMESERVER|PATH|ALGORITHM)$`)

	// Replace the longest value first, because one value may contain another.
	names := slices.SortedFunc(maps.Keys(s), func(a, b string) int { return len(s[b]) - len(s[a]) })
	for _, name := range names {
		if len(s[name]) >= minSecret && !public.MatchString(name) {
			text = strings.ReplaceAll(text, s[name], "$"+name)
		}
	}

	return text
}
