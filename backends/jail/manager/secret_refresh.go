package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/secret"
)

// documentTimeout is how long new values of Secrets wait for a document that the client has announced. The timeout is
// long, because the client may have to wait for other updates first.
const documentTimeout = 10 * time.Minute

// expectDocument announces that a jail is about to get a new document. Until the document arrives, the jail does not
// get new values of its Secrets, so that one update trial covers both changes. Otherwise the values would begin a trial
// of their own, and the document would be refused during that trial.
func (p *workerPool) expectDocument(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if w := p.workers[name]; w != nil {
		w.announced.Store(new(p.options.Now()))
	}
}

func (w *worker) expectsDocument() bool {
	announced := w.announced.Load()

	return announced != nil && w.pool.options.Now().Sub(*announced).Abs() < documentTimeout
}

// refreshSecrets updates the jail if the values of its Secrets have changed, with the same checks as for a new spec. In
// a cluster, the control plane assigns the jail again instead. The requested argument is true when an operator applies
// a Secret, and false in the worker's periodic runs.
func (w *worker) refreshSecrets(ctx context.Context, requested bool) error {
	if w.target == nil || w.target.tearsDown() || w.target.rec.Trial.isUnderWay() {
		return nil
	}

	if w.target.rec.Next == nil {
		return w.refreshVersion(ctx, w.target.rec, requested)
	}

	err := w.refreshVersion(ctx, *w.target.rec.Next, requested)

	// The successor may never get its image, so the current version needs the new values too. There are two exceptions.
	// A trial must be able to return to the values that are known to work. With recreateOnChange, the new values would
	// need a second successor, and a jail can have only one.
	if slices.ContainsFunc(w.target.rec.withNext(), hasCostlyUpdates) {
		return err
	}

	return errors.Join(err, w.refreshVersion(ctx, w.target.rec, requested))
}

// refreshVersion gives the current values of its Secrets to one version of the jail: the current record, or the version
// that is waiting to replace it.
func (w *worker) refreshVersion(ctx context.Context, version Record, requested bool) error {
	if !version.usesLocalSecrets() {
		return nil
	}

	bound, err := secret.Bind(&version.Spec.Spec, w.pool.secrets.Lookup)
	if err != nil || version.isSettledOn(bound) {
		return nil //nolint:nilerr // while a Secret is missing or unreadable, the jail keeps its current values
	}

	hasFailed := sameJSON(version.FailedSecrets, bound)
	isEarly := hasCostlyUpdates(version) && w.expectsDocument()

	// Do not pick up new values while a release is open. They would remain in the jail if the release were rolled back.
	isInRelease := w.pool.releases.CheckIdle(version.Spec.Metadata.Application()) != nil

	if !requested && (hasFailed || isEarly || isInRelease) {
		return nil
	}

	req := request{jail: version.Spec, image: version.Image, secrets: bound, onlySecrets: true, successor: version.Next}
	if _, err := w.admit(ctx, req); err != nil {
		return fmt.Errorf("%w; until then jail %s keeps the earlier values of its Secrets", err, w.name)
	}

	return nil
}

// hasCostlyUpdates reports whether new values of Secrets cause more than a restart: a snapshot and test of the update
// (spec.updateTrial), or a new root file system.
func hasCostlyUpdates(r Record) bool {
	return r.Spec.Spec.UpdateTrial != nil || r.Spec.Spec.RecreateOnChange
}

// isSettledOn reports whether the record already has these Secret values, and remembers no values from a failed update
// (FailedSecrets) that would have to be cleared.
func (r Record) isSettledOn(bound apijail.BoundSecrets) bool {
	return sameJSON(r.Secrets, bound) && r.FailedSecrets == nil
}

// triesNewSecrets reports whether this record's update trial tries new values for a Secret that the previous version
// also uses. After a rollback, refreshSecrets would give those values to the previous version.
func (r Record) triesNewSecrets() bool {
	references := func(r *Record) []apijail.SecretKeyRef {
		spec := &r.Spec.Spec

		return slices.Concat(spec.SecretKeys(), spec.LoginKeys(), spec.BackupKeys())
	}

	previous := r.Trial.Previous
	sameReferences := slices.Equal(references(&r), references(previous))

	return r.usesLocalSecrets() && sameReferences && !sameJSON(r.Secrets, previous.Secrets)
}
