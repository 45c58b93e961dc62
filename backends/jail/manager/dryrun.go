package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/manager/admission"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/core/report"
)

// A DryRun checks several jails as if they were applied one after the other. It works on a copy of the host's records,
// so keel compose up can learn of a port conflict, for example, before it changes anything.
type DryRun struct {
	set       *jailapi.Set
	secrets   secret.Lookup
	actual    *registry
	admission *admitter // admits to a copy of the registry
	host      *hostCache
	releases  Releases
}

// DryRun returns a simulation for checking whether the documents in set could be deployed. It
// starts from a copy of the host's jails, without those that set removes. The ports of the jails
// that set updates are treated as free.
func (m *Manager) DryRun(set *jailapi.Set) *DryRun {
	planned := newAdmitter(m.options, newRegistry())
	planned.owners = m.Volumes.Owners

	for _, actual := range m.registry.all() {
		copied := *actual
		name := copied.status.Name

		isLeaving := slices.Contains(set.Leaving, TargetID(name))
		isMember := slices.ContainsFunc(set.Jails, func(j *apijail.Jail) bool { return j.Metadata.Name == name })

		if copied.record.Spec != nil && (isLeaving || isMember) {
			planned.vacated = append(planned.vacated, copied.record.Spec.Spec.Ports...)
			copied.record = copied.record.WithoutPorts(func(apijail.Port) bool { return true })
		}

		if !isLeaving {
			planned.registry.put(name, &copied)
		}
	}

	return &DryRun{
		set:       set,
		secrets:   secret.Lookup(m.Secrets.store.Lookup).WithAll(set.Secrets),
		actual:    m.registry,
		admission: planned,
		host:      newHostCache(m.options, m.registry),
		releases:  m.workers.releases,
	}
}

// Image returns the OCI image that the jail j would run, and the registry logins for pulling it.
// The image is nil if j uses a base image.
func (r *DryRun) Image(ctx context.Context, j *apijail.Jail) (*image.Image, apijail.Logins, error) {
	req, err := r.request(ctx, j)

	return req.image, req.secrets.Logins, err
}

func (r *DryRun) request(ctx context.Context, j *apijail.Jail) (request, error) {
	secrets, err := secret.Bind(&j.Spec, r.secrets)
	if err != nil {
		return request{}, jailapi.Invalid.Errorf("%v", err)
	}

	req, err := r.admission.resolve(ctx, j, secrets, slices.Contains(r.set.Recreate, TargetID(j.Metadata.Name)))
	req.start = r.set.Start

	return req, err
}

// rejectionOf returns what keeps the set from deploying the version that req asks for.
func (r *DryRun) rejectionOf(current record.Version, req request) Rejection {
	if r.set.Retry {
		return Rejection{}
	}

	return r.releases.TermsFor(current, req.record()).Rejection
}

// Resolve returns the version that the jail j would get, with its image and the values of its Secrets.
func (r *DryRun) Resolve(ctx context.Context, j *apijail.Jail) (record.Version, error) {
	req, err := r.request(ctx, j)
	if err != nil {
		return record.Version{}, err
	}

	actual, _ := r.actual.get(j.Metadata.Name)
	current := actual.record.Latest().Version

	return req.keepingImage(current, j, r.rejectionOf(current, req)).record().Version, nil
}

// Admit simulates applying the jail j, after the jails of earlier calls, and returns an error if j
// would be refused. The Verdict says whether the jail would change. It includes a diff if the dry
// run was started with Set.Compare.
func (r *DryRun) Admit(ctx context.Context, j *apijail.Jail) (v jailapi.Verdict, err error) {
	req, err := r.request(ctx, j)
	if err != nil {
		return v, err
	}

	name := j.Metadata.Name
	planned := r.admission.registry
	actual, exists := r.actual.get(name)

	current := actual.record.Latest().Version
	rejection := r.rejectionOf(current, req)

	switch {
	case exists && (rejection.BlocksAll || (rejection.Blocks && r.set.Unattended)):
		return jailapi.Verdict{Rejected: true, Unchanged: true, Warning: rejection.Message}, nil
	case rejection.OfTag && current.ImageID() != req.record().ImageID():
		v.Warning = rejection.Message
		req = req.keepingImage(current, j, rejection)
	}

	// Admission skips its checks for an unchanged jail, but an earlier jail of the set may have taken this jail's port.
	for _, other := range planned.records() {
		if err := admission.CheckPublished(j, other.Spec); err != nil {
			return v, err
		}
	}

	if err := r.checkTrialPorts(j); err != nil {
		return v, err
	}

	if exists {
		planned.put(name, &actual)
	}

	if r.set.Compare {
		v.Comparison, err = r.admission.compare(ctx, r.host, req)
		if err != nil {
			return v, err
		}
	}

	err = r.admission.admit(ctx, r.host, req, func(rec record.Record) error {
		v.Unchanged = record.SameJSON(actual.record, rec)
		v.KeepsRunning = actual.status.Running && !rec.IsOutdated()

		releases := func(port apijail.Port) bool { return !slices.Contains(j.Spec.Ports, port) }
		planned.put(name, &entry{record: rec.WithoutPorts(releases)})

		return nil
	})
	if err != nil {
		return v, err
	}

	admitted, _ := planned.get(name)
	if v.Unchanged && actual.status.Running {
		return v, nil
	}

	return v, r.checkFirstStart(ctx, admitted.record)
}

// checkFirstStart returns an error if a jail that has no root yet could not start from its image. For example, the
// image may lack the program. This must be known early, because the new jail may take the place of a working jail that
// the same deployment removes.
func (r *DryRun) checkFirstStart(ctx context.Context, rec record.Record) error {
	options := r.admission.options
	latest := cmp.Or(rec.Next, &rec)

	unfit, err := options.checkImage(ctx, *latest)
	if unfit == nil || rec.IsOneOff() { // a one-off jail reports the problem through its exit status
		return err
	}

	listed, err := r.host.list(ctx)
	if err != nil {
		return err
	}

	// An existing root may have gained the program or account that the image lacks.
	if _, hasRoot, err := listed.dataset(rootDataset(options.Pool, rootOf(rec))); hasRoot || err != nil {
		return err
	}

	return jailapi.Invalid.Errorf("jail %s could not start from %s: %v", rec.Name(), latest.Spec.Spec.Image, unfit)
}

// checkTrialPorts rejects j if it takes a host port from a jail that the same deployment updates
// with spec.updateTrial. That other jail would need the port back if its update were rolled back.
func (r *DryRun) checkTrialPorts(j *apijail.Jail) error {
	for _, other := range r.set.Jails {
		actual, _ := r.actual.get(other.Metadata.Name)

		hasTrial := actual.record.Spec != nil && record.Version{Spec: other}.AsksForTrial(actual.record)
		if !hasTrial || other.Metadata.Name == j.Metadata.Name {
			continue
		}

		for _, port := range j.Spec.Ports {
			hasPort := func(version record.Record) bool { return slices.ContainsFunc(version.Spec.Spec.Ports, port.Conflicts) }

			if slices.ContainsFunc(actual.record.WithPrevious(), hasPort) {
				return driver.ErrExists.Withf("spec.ports: jail %s needs host port %d/%s again if its updateTrial "+
					"fails: first move that jail to a free port in a separate update",
					other.Metadata.Name, port.HostPort, port.Network())
			}
		}
	}

	return nil
}

// takePorts frees the host ports that j needs, by removing them from the jails whose IDs are in
// from. It does not wait for those jails to give the ports up in their own updates, which would
// deadlock if, for example, two jails swap ports.
//
// It then calls admit, which must store j. If admit fails, the jails get their ports back.
func (m *Manager) takePorts(ctx context.Context, j *apijail.Jail, from []string, admit func() error) (err error) {
	isNeeded := func(port apijail.Port) bool { return slices.ContainsFunc(j.Spec.Ports, port.Conflicts) }

	var holders []record.Record

	defer func() {
		if err == nil {
			return
		}

		for _, holder := range holders {
			if problem := m.returnPorts(ctx, holder.Spec, holder.WithoutPorts(isNeeded).Spec); problem != nil {
				err = fmt.Errorf("%w; jail %s has lost a host port (%s): apply that jail again",
					err, holder.Name(), report.OneLine(problem))
			}
		}
	}()

	for _, id := range from {
		_, err := m.workers.do(ctx, strings.TrimPrefix(id, idPrefix), func(ctx context.Context, w *worker) error {
			rec, err := w.record()
			if err == nil {
				holders = append(holders, rec)
				_, err = w.update(ctx, rec.WithoutPorts(isNeeded))
			}

			return err
		})
		if err != nil && !errors.Is(err, driver.ErrNotFound) {
			return err
		}
	}

	return admit()
}

// returnPorts gives a jail its original document back, in place of the reduced document that takePorts has stored. It
// does nothing if the jail has got another document since. It continues even if the client has disconnected.
func (m *Manager) returnPorts(ctx context.Context, original, reduced *apijail.Jail) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
	defer cancel()

	_, err := m.workers.do(ctx, original.Metadata.Name, func(ctx context.Context, w *worker) error {
		rec, err := w.record()
		if err != nil || !record.SameJSON(rec.Spec, reduced) {
			return err
		}

		m.admission.mu.Lock()
		defer m.admission.mu.Unlock()

		for _, other := range m.registry.records() {
			if err := admission.CheckPublished(original, other.Spec); err != nil && other.Name() != rec.Name() {
				return err
			}
		}

		rec.Spec = original
		_, err = w.update(ctx, rec)

		return err
	})

	return err
}
