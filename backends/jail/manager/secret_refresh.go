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

// documentTimeout is how long new values wait for the document that was announced with them. The client may
// have other updates to wait for first.
const documentTimeout = 10 * time.Minute

// expectDocument makes new values of Secrets wait for a jail's next document, so that both get one trial. A
// trial of the values alone would keep the document from being admitted.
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

// refreshSecrets admits the jail's specs again if the values of their Secrets have changed, as a control
// plane would assign them again. requested is set for an operator's apply, and not for a regular run.
func (w *worker) refreshSecrets(ctx context.Context, requested bool) error {
	if w.target == nil || w.target.tearsDown() || w.target.rec.Trial.isUnderWay() {
		return nil
	}

	if w.target.rec.Next == nil {
		return w.refreshVersion(ctx, w.target.rec, requested)
	}

	err := w.refreshVersion(ctx, *w.target.rec.Next, requested)

	// The successor may never get its image, so the current version needs the values too. But a trial has to be
	// able to return to those that are known to work, and a jail can have only one successor.
	if slices.ContainsFunc(w.target.rec.withNext(), hasCostlyUpdates) {
		return err
	}

	return errors.Join(err, w.refreshVersion(ctx, w.target.rec, requested))
}

// refreshVersion is refreshSecrets for the jail's record, or for its successor.
func (w *worker) refreshVersion(ctx context.Context, version Record, requested bool) error {
	if !version.usesLocalSecrets() {
		return nil
	}

	bound, err := secret.Bind(&version.Spec.Spec, w.pool.secrets.Lookup)
	if err != nil || version.isSettledOn(bound) {
		return nil //nolint:nilerr // while a Secret is missing or unreadable, a jail keeps the values that it has
	}

	hasFailed := sameJSON(version.FailedSecrets, bound)
	isEarly := hasCostlyUpdates(version) && w.expectsDocument()

	// A release that is rolled back must not leave its new values behind.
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

// hasCostlyUpdates reports whether new values take more than a restart.
func hasCostlyUpdates(r Record) bool {
	return r.Spec.Spec.UpdateTrial != nil || r.Spec.Spec.RecreateOnChange
}

// isSettledOn reports whether the record has these values, and no failure of others to forget.
func (r Record) isSettledOn(bound apijail.BoundSecrets) bool {
	return sameJSON(r.Secrets, bound) && r.FailedSecrets == nil
}

// triesNewSecrets reports whether the record is on trial with values that refreshSecrets would also give to the
// previous version.
func (r Record) triesNewSecrets() bool {
	references := func(r *Record) []apijail.SecretKeyRef {
		spec := &r.Spec.Spec

		return slices.Concat(spec.SecretKeys(), spec.LoginKeys(), spec.BackupKeys())
	}

	previous := r.Trial.Previous
	sameReferences := slices.Equal(references(&r), references(previous))

	return r.usesLocalSecrets() && sameReferences && !sameJSON(r.Secrets, previous.Secrets)
}
