package secret

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// PasswordFiles returns an htpasswd file for each Secret that an Ingress uses for basic authentication, by the name of
// the Secret. If a Secret is missing or unsuitable, the result lacks that file, and err describes the first such
// Secret.
func PasswordFiles(spec *apijail.IngressSpec, lookup Lookup) (files map[string]string, err error) {
	for _, name := range spec.SecretNames() {
		file, problem := PasswordFile(name, lookup)

		switch {
		case problem != nil && err == nil:
			err = problem
		case problem == nil && files == nil:
			files = map[string]string{name: file}
		case problem == nil:
			files[name] = file
		}
	}

	return files, err
}

// PasswordFile returns the users and passwords of a Secret as an htpasswd file.
//
// The hash is salted SHA-1. nginx verifies a password for each request, in the process that serves all sites, so a slow
// hash such as bcrypt would let any visitor stall those sites. The salt is derived from the names, so that the file
// only changes when the Secret does.
func PasswordFile(name string, lookup Lookup) (string, error) {
	users, err := lookup(name)
	if err != nil {
		return "", err
	}

	if err := users.CheckPasswords(); err != nil {
		return "", fmt.Errorf("for basic authentication, secret %s %w", name, err)
	}

	var file strings.Builder

	for _, user := range Keys(users) {
		salt := sha256.Sum256([]byte(name + "/" + user))
		sum := sha1.Sum(slices.Concat(users[user], salt[:]))

		file.WriteString(user + ":{SSHA}" + base64.StdEncoding.EncodeToString(slices.Concat(sum[:], salt[:])) + "\n")
	}

	return file.String(), nil
}

// CheckForIngresses returns an error if a new version of a Secret would not work for the Ingresses that use it. The
// users argument holds the IDs of those Ingresses, such as ingress/shop.
func CheckForIngresses(doc *apijail.Secret, users []string) error {
	if err := doc.Values().CheckPasswords(); err != nil && len(users) > 0 {
		return fmt.Errorf("%s would break, because secret %s %w", users[0], doc.Metadata.Name, err)
	}

	return nil
}
