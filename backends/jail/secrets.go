package jail

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/secret"
	"github.com/tlspu/keel/core/report"
)

// A record has its own copy of the values that its jail runs with. Each run compares that with the
// Secrets, so a change reaches the jails even if the agent is killed right after it was stored.

// ApplySecret stores a valid Secret, and begins to update the jails that use it. It returns ErrBusy if
// one of them could not run with it. For replacing, see [jailapi.Replacing].
func (m *Manager) ApplySecret(
	ctx context.Context, doc *apijail.Secret, replacing ...string,
) (change jailapi.SecretChange, err error) {
	change.Updated, err = m.affectedBy(doc, replacing)
	if err != nil {
		return change, err
	}

	change.Updated = slices.DeleteFunc(change.Updated, func(id string) bool {
		return slices.Contains(replacing, id)
	})

	change.Changed, err = m.secrets.Put(ctx, doc)
	if err != nil {
		return change, err
	}

	for _, id := range change.Updated {
		change.Changed = true

		// After this the status says that the jail restarts. If it fails, the next run repeats it.
		_, _ = m.workers.submit(ctx, strings.TrimPrefix(id, idPrefix), func(ctx context.Context, w *worker) error {
			return w.refreshSecrets(ctx)
		})
	}

	return change, nil
}

// affectedBy returns the IDs of the jails that would get new values from a Secret.
func (m *Manager) affectedBy(doc *apijail.Secret, replacing []string) (ids []string, err error) {
	lookup := secret.Lookup(m.secrets.Lookup).With(doc.Metadata.Name, doc.Values())

	for _, record := range m.secretUsers(doc.Metadata.Name) {
		id := targetID(record.name())

		bound, err := secret.Bind(&record.Spec.Spec, lookup)
		if secret.IsAboutAnother(err, doc.Metadata.Name) || secret.IsExpected(err, id, replacing) {
			continue
		}

		if err != nil {
			return nil, driver.ErrBusy.Withf("%s", secret.CannotUse(id, err))
		}

		if !sameJSON(bound, record.Secrets) {
			ids = append(ids, id)
		}
	}

	return slices.Compact(ids), nil
}

// secretUsers returns the records that refer to a Secret of this host, sorted by name.
func (m *Manager) secretUsers(name string) []Record {
	return slices.DeleteFunc(m.registry.records(), func(record Record) bool {
		return !record.usesLocalSecrets() || !record.Spec.Spec.UsesSecret(name)
	})
}

// CompareSecret returns what ApplySecret would do.
func (m *Manager) CompareSecret(doc *apijail.Secret, replacing ...string) jailapi.Comparison {
	affected, conflict := m.affectedBy(doc, replacing)
	status, _ := m.Secret(doc.Metadata.Name) // a new one has none
	stored, _ := m.secrets.Get(doc.Metadata.Name)

	comparison := secret.Compare(doc, status, stored.Data, conflict)
	comparison.Steps = append(comparison.Steps, secret.UpdateSteps(affected)...)

	return comparison
}

// Secrets describes the Secrets of this host, sorted by name.
func (m *Manager) Secrets() []jailapi.SecretStatus {
	all := []jailapi.SecretStatus{}

	for _, name := range m.secrets.Names() {
		if status, err := m.Secret(name); err == nil {
			all = append(all, status)
		}
	}

	return all
}

// Secret describes one Secret, or returns ErrNotFound.
func (m *Manager) Secret(name string) (jailapi.SecretStatus, error) {
	entry, exists := m.secrets.Get(name)
	if !exists {
		return jailapi.SecretStatus{}, driver.ErrNotFound.Withf(
			"there is no secret %s: keel get secrets lists them", document.Quote(name))
	}

	status := jailapi.SecretStatus{
		Name:   name,
		Labels: entry.Labels,
		Keys:   secret.Keys(entry.Data),
		UsedBy: []string{},
		Error:  report.OneLine(entry.Err),
	}

	for _, record := range m.secretUsers(name) {
		status.UsedBy = append(status.UsedBy, targetID(record.name()))

		current, err := secret.Bind(&record.Spec.Spec, m.secrets.Lookup)

		differs := err == nil && !sameJSON(current, record.Secrets)
		if differs || errors.Is(err, secret.ErrMissing) {
			status.Outdated = append(status.Outdated, targetID(record.name()))
		}
	}

	status.UsedBy = slices.Compact(status.UsedBy)
	status.Outdated = slices.Compact(status.Outdated)

	return status, nil
}

// DeleteSecret returns ErrNotFound, or ErrBusy if a jail refers to the Secret.
func (m *Manager) DeleteSecret(name string) error {
	status, err := m.Secret(name)
	if err != nil {
		return err
	}

	if len(status.UsedBy) > 0 {
		return driver.ErrBusy.Withf("secret %s is in use: delete or change %s first",
			name, strings.Join(status.UsedBy, ", "))
	}

	return m.secrets.Remove(name)
}

// refreshSecrets records the current values of the jail's Secrets, which restarts its command.
func (w *worker) refreshSecrets(ctx context.Context) error {
	if w.target == nil || w.target.tearsDown() || w.target.rec.Trial.isUnderWay() {
		return nil
	}

	current := w.target.rec
	if !slices.ContainsFunc(current.withNext(), Record.usesLocalSecrets) {
		return nil
	}

	next := current.refreshed(w.pool.secrets.Lookup)

	changed, err := w.update(ctx, next)
	for _, record := range next.withNext() {
		if changed && record.Image != nil {
			w.pool.options.Images.Retry(record.Image) // the login may be new
		}
	}

	return err
}

// usesLocalSecrets is false for a jail of a cluster, which gets its values from the control plane.
func (r Record) usesLocalSecrets() bool {
	spec := &r.Spec.Spec
	refersToSecrets := len(spec.SecretKeys())+len(spec.ImagePullSecrets)+len(spec.BackupKeys()) > 0

	return refersToSecrets && r.Phase != Deleting && r.isStandalone()
}

// refreshed returns the record, and its successor, with the current values of their Secrets. While one
// is missing or unreadable, a jail keeps the values that it has.
func (r Record) refreshed(lookup secret.Lookup) Record {
	successor := r.Next

	bound, err := secret.Bind(&r.Spec.Spec, lookup)
	if err == nil && !sameJSON(bound, r.Secrets) {
		r = r.withSpec(r.Spec, bound)
	}

	if successor != nil {
		r.Next = new(*successor)

		if bound, err := secret.Bind(&successor.Spec.Spec, lookup); err == nil {
			r.Next.Secrets = bound
		}
	}

	return r
}

// effectiveSpec returns the spec with the values of its Secrets.
func (r Record) effectiveSpec() *apijail.Spec {
	return new(r.Spec.Spec.WithSecrets(r.Secrets.Values))
}

// withSecretsIn expands $(NAME) in the arguments of a probe, as in those of the command.
func (r Record) withSecretsIn(argv []string) []string {
	probe := apijail.Spec{Command: argv, Env: r.Spec.Spec.Env}

	return probe.WithSecrets(r.Secrets.Values).Command
}
