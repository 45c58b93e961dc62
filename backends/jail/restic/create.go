package restic

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	apijail "github.com/tlspu/keel/api/jail"
)

// newPasswordKey is the variable that has the input of restic key passwd.
const newPasswordKey = "KEEL_NEW_PASSWORD"

// ErrNotCreated means that Create has found a repository that is not its own, or cannot make one.
var ErrNotCreated = errors.New("the repository was not created")

// MayBeMissing reports whether an error may mean that Create has not been called, or has been interrupted.
func MayBeMissing(err error) bool {
	return says(err, "Is there a repository at the following location?", "wrong password or no key found")
}

// Create makes the repository, or continues if it was interrupted on the same host. It changes no other one.
//
// Hosts that run restic init at the same time all succeed. Each leaves a key, but only one of these fits the
// configuration, and restic tries only the first that has its password. Each host therefore begins with a password
// of its own. Only the one whose key fits can remove the other keys, and set the real password.
func (r Repository) Create(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	provisional := r.provisional(host)

	_, initErr := provisional.run(ctx, "/", "init")
	if initErr != nil && !says(initErr, "already") {
		return fmt.Errorf("%w: %w", ErrNotCreated, initErr)
	}

	err := provisional.removeOtherKeys(ctx)
	if err == nil {
		_, err = provisional.run(ctx, "/", "key", "passwd")
	}

	switch {
	case err == nil:
		return nil
	case says(err, "ciphertext verification failed"):
		return &failure{message: "another host is creating the repository: try again in a minute"}
	case initErr != nil && MayBeMissing(err):
		return fmt.Errorf("%w: %w", ErrNotCreated, initErr)
	default:
		return err
	}
}

// provisional returns the repository with the password that a host creates it with.
func (r Repository) provisional(host string) Repository {
	password := r.Config.variables[apijail.PasswordKey]

	variables := maps.Clone(r.Config.variables)
	variables[newPasswordKey] = password
	variables[apijail.PasswordKey] = fmt.Appendf(nil, "%x", sha256.Sum256(fmt.Appendf(nil, "%s\n%s", password, host)))

	return Repository{Config: Config{variables: variables}}
}

func (r Repository) removeOtherKeys(ctx context.Context) error {
	out, err := r.run(ctx, "/", "key", "list", "--json", "--no-lock")
	if err != nil {
		return err
	}

	var keys []struct {
		ID      string `json:"id"`
		Current bool   `json:"current"`
	}

	if json.Unmarshal(out, &keys) != nil {
		return &failure{message: "its list of keys is not JSON, or is too long"}
	}

	for _, key := range keys {
		if key.Current || !isID(key.ID) {
			continue
		}

		if _, err := r.run(ctx, "/", "key", "remove", key.ID); err != nil {
			return err
		}
	}

	return nil
}
