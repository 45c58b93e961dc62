// Package secret contains the handling of Secrets that agents and control planes share. [Bind] selects the values that
// a spec refers to, and [Compare] compares Secrets for keel diff. A control plane encrypts Secrets with a [Key], and an
// agent keeps its host's own Secrets in a [Store]. Errors and comparisons never show a Secret's value.
package secret

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/report"
)

// A Lookup returns the values of the named Secret. If the Secret does not exist, it returns the error from [Missing].
type Lookup func(name string) (apijail.SecretData, error)

// With returns a Lookup that behaves as if data had already been stored as the named Secret.
func (l Lookup) With(name string, data apijail.SecretData) Lookup {
	return func(wanted string) (apijail.SecretData, error) {
		if wanted == name {
			return data, nil
		}

		return l(wanted)
	}
}

// WithAll is like [Lookup.With], for several Secret documents.
func (l Lookup) WithAll(docs []*apijail.Secret) Lookup {
	for _, doc := range docs {
		l = l.With(doc.Metadata.Name, doc.Values())
	}

	return l
}

// ErrMissing is wrapped by the error for a reference to a Secret or a key that does not exist.
var ErrMissing = errors.New("does not exist")

// Missing returns the error that a Lookup reports for a Secret that does not exist.
func Missing(name string) error {
	return fmt.Errorf("secret %s %w: apply it first", name, ErrMissing)
}

// A lookupError records which Secret a Lookup failed to return.
type lookupError struct {
	name string
	error
}

func (e lookupError) Unwrap() error { return e.error }

// IsAboutAnother reports whether collecting a spec's Secret values with Bind failed because a Secret other than the
// named one is missing or unreadable. Such a failure must not prevent storing the named Secret. Otherwise, if a jail
// used two broken Secrets, neither could ever be repaired.
func IsAboutAnother(err error, name string) bool {
	failure, ok := errors.AsType[lookupError](err)

	return ok && failure.name != name
}

// IsExpected reports whether err is a missing Secret or key that can be ignored, because the
// workload that needs it is about to be updated too. user is that workload's ID, such as jail/web,
// and replacing lists the IDs that are about to be updated. This lets one deployment rename a key
// in both the Secret and the workload.
func IsExpected(err error, user string, replacing []string) bool {
	return errors.Is(err, ErrMissing) && slices.Contains(replacing, user)
}

// maxValues limits the total size of the Secret values for one jail, in bytes, because each record of the jail contains
// a copy of them.
const maxValues = 192 << 10

// Bind collects the Secret values and registry logins that a spec refers to. It returns an error if a Secret or key is
// missing, or if a value is not suitable for its use.
func Bind(spec *apijail.Spec, lookup Lookup) (bound apijail.BoundSecrets, err error) {
	forBackups, err := backupKeys(spec, lookup)
	if err != nil {
		return bound, err
	}

	bound.Values, err = selectValues(append(spec.SecretKeys(), forBackups...), lookup)
	if err != nil {
		return bound, err
	}

	if err := checkVariables(spec.Env, bound.Values); err != nil {
		return bound, err
	}

	bound.Logins, err = Logins(spec, lookup)

	return bound, err
}

// backupKeys returns references to all keys of the Secrets that a spec names for its backups. It fails if one of these
// Secrets is not a valid restic configuration.
func backupKeys(spec *apijail.Spec, lookup Lookup) (refs []apijail.SecretKeyRef, err error) {
	for _, volume := range spec.Volumes {
		if !volume.Backup.IsSet() {
			continue
		}

		name := volume.Backup.Secret

		data, err := lookup(name)
		if err != nil {
			return nil, lookupError{name: name, error: err}
		}

		if _, err := restic.ParseConfig(data); err != nil {
			return nil, fmt.Errorf("for a backup, secret %s %w", name, err)
		}

		for _, key := range Keys(data) {
			refs = append(refs, apijail.SecretKeyRef{Name: name, Key: key})
		}
	}

	return refs, nil
}

func selectValues(refs []apijail.SecretKeyRef, lookup Lookup) (values apijail.SecretValues, err error) {
	size := 0

	for _, ref := range refs {
		value, err := valueOf(ref, lookup)
		if err != nil {
			return nil, err
		}

		if values == nil {
			values = apijail.SecretValues{}
		}

		if values[ref.Name] == nil {
			values[ref.Name] = apijail.SecretData{}
		}

		values[ref.Name][ref.Key] = value
		size += len(value)
	}

	if size > maxValues {
		return nil, fmt.Errorf("env and files get more than %d KiB from Secrets: move large files to a volume",
			maxValues>>10)
	}

	return values, nil
}

func valueOf(ref apijail.SecretKeyRef, lookup Lookup) ([]byte, error) {
	data, err := lookup(ref.Name)
	if err != nil {
		return nil, lookupError{name: ref.Name, error: err}
	}

	value, exists := data[ref.Key]
	if !exists {
		return nil, fmt.Errorf("%s %w", ref, ErrMissing)
	}

	return value, nil
}

func checkVariables(env []apijail.EnvVar, values apijail.SecretValues) error {
	for _, variable := range env {
		if variable.ValueFrom == nil {
			continue
		}

		ref := variable.ValueFrom.SecretKeyRef
		value := values[ref.Name][ref.Key]

		if !utf8.Valid(value) || bytes.ContainsRune(value, 0) {
			return fmt.Errorf("%s is not text, so it cannot be the value of the variable %s: "+
				"mount it as a file with spec.files instead", ref, variable.Name)
		}
	}

	return nil
}

// Logins returns the registry logins of a spec.
func Logins(spec *apijail.Spec, lookup Lookup) (logins apijail.Logins, err error) {
	for _, ref := range spec.LoginKeys() {
		value, err := valueOf(ref, lookup)
		if err != nil {
			return nil, err
		}

		var config struct {
			Auths map[string]json.RawMessage `json:"auths"`
		}

		if json.Unmarshal(value, &config) != nil || len(config.Auths) == 0 { // the error could quote a password
			return nil, fmt.Errorf("%s must be JSON with the key auths, like Docker's config.json", ref)
		}

		logins = append(logins, value)
	}

	return logins, nil
}

// Equal reports whether two Secrets have the same values.
func Equal(a, b apijail.SecretData) bool { return maps.EqualFunc(a, b, bytes.Equal) }

// Keys returns the keys of a Secret in ascending order.
func Keys(data apijail.SecretData) []string {
	return append([]string{}, slices.Sorted(maps.Keys(data))...)
}

// CannotUse returns the message for refusing a change to a Secret that would break a workload. The caller passes the
// workload's ID, such as jail/web, and the error from Bind.
func CannotUse(user string, cause error) string {
	if errors.Is(cause, ErrMissing) {
		return fmt.Sprintf("%s would break, because %v: keep the key, "+
			"or change the Secret and the workload in one keel apply", user, cause)
	}

	return fmt.Sprintf("%s would break, because %v", user, cause)
}

// Compare compares a document with the stored Secret and its values, without revealing any value. The status is the
// zero value if the Secret is not stored. The conflict argument is the reason why the document would be refused, or
// nil.
func Compare(
	doc *apijail.Secret, status jailapi.SecretStatus, stored apijail.SecretData, conflict error,
) jailapi.Comparison {
	comparison := jailapi.Comparison{Conflict: report.OneLine(conflict)}
	differs := false

	add := func(declared, observed any, path ...string) {
		comparison.Declared = append(comparison.Declared, jailapi.Field{Path: path, Value: declared})
		comparison.Observed = append(comparison.Observed, jailapi.Field{Path: path, Value: observed})
		differs = differs || declared != observed
	}

	add(true, status.Name != "", "exists")
	add("", status.Error, "error")
	add(labelText(doc.Metadata.Labels), labelText(status.Labels), "labels")

	declared := doc.Values()
	for _, key := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(Keys(declared), Keys(stored))))) {
		want, wanted := declared[key]
		have, exists := stored[key]

		switch {
		case !wanted:
			add(nil, apijail.Withheld, "data", key)
		case !exists:
			add(apijail.Withheld, nil, "data", key)
		case bytes.Equal(want, have):
			add(apijail.Withheld, apijail.Withheld, "data", key)
		default:
			add(apijail.Withheld, "another value "+apijail.Withheld, "data", key)
		}
	}

	if differs {
		comparison.Steps = append(comparison.Steps, jailapi.Step{Text: "store the secret", Result: report.Changed})
	}

	add("", strings.Join(status.Outdated, ", "), "outdated")

	return comparison
}

func labelText(labels map[string]string) string {
	if len(labels) == 0 {
		return ""
	}

	text, _ := json.Marshal(labels) // strings can always be encoded

	return string(text)
}

// UpdateSteps returns a step for each workload, such as jail/web, that is updated with the new values of a Secret.
func UpdateSteps(users []string) (steps []jailapi.Step) {
	for _, user := range users {
		steps = append(steps, jailapi.Step{Text: "update " + user, Result: report.Changed})
	}

	return steps
}
