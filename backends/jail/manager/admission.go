package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/manager/admission"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// queryTimeout limits how long the validation of a jail's spec waits for the host's state. After
// the timeout, validation continues without that state, because a client is waiting for the answer.
const queryTimeout = jailapi.ResponseTimeout / 2

// An admitter validates requests before anything on the host is changed. It accepts or rejects the spec of a jail, with
// the rules of package admission, and decides whether a volume or an image may be deleted.
type admitter struct {
	options  *Options
	registry *registry
	owners   *volume.Owners
	vacated  []apijail.Port // only in a DryRun: the ports that the set's jails and the leaving jails publish now

	// mu is held from the check for conflicts until the record is in the registry, so that no two jails get the same
	// address or port. Do not wait for the driver while holding mu.
	mu       sync.Mutex
	removing map[string]bool // the datasets of volumes and images that are being deleted
}

func newAdmitter(o *Options, registry *registry) *admitter {
	return &admitter{options: o, registry: registry, removing: map[string]bool{}}
}

func (a *admitter) host() admission.Host {
	return admission.Host{Driver: a.options.Driver, Pool: a.options.Pool, Subnet: a.options.Subnet, Allowed: a.options.Allowed}
}

// A request asks to create or update a jail. It holds the jail's document, its resolved image and
// the values of its Secrets.
type request struct {
	jail     *apijail.Jail
	secrets  apijail.BoundSecrets
	image    *image.Image // nil for a base image
	recreate bool
	start    bool // see jailapi.Start
	noStart  bool // see jailapi.NoStart
	newRoot  bool // see jailapi.NewRoot

	// release is the number of the release that the request belongs to, or 0.
	release int

	// isGuarded is set if a failure of this version rolls back its whole release.
	isGuarded bool

	// mayMigrate is the value for record.Update.MayMigrate.
	mayMigrate bool

	// rollback is set if the request returns to a previous version. The function adjusts that version's record before
	// the record is stored.
	rollback func(record.Record) record.Record

	// onlySecrets is set if the spec has been admitted before, and only the values of its Secrets have changed.
	onlySecrets bool

	// successor is set if the current version of a jail gets new values of its Secrets while a successor is waiting.
	// The admitted record then keeps this successor as its Next.
	successor *record.Record
}

func (r request) volumes() []string { return record.Version{Spec: r.jail}.ManagedVolumes() }

// record returns a new record of the version that the request asks for.
func (r request) record() record.Record {
	return record.Record{Phase: record.Creating, Version: record.Version{Spec: r.jail, Image: r.image, Secrets: r.secrets}, Release: r.release}
}

// keepingImage returns the request, which was resolved from the document j, with the image of the jail's current
// version in place of a rejected one.
func (r request) keepingImage(current record.Version, j *apijail.Jail, rejection Rejection) request {
	if !rejection.OfTag {
		return r
	}

	r.jail = j

	return r.withImage(current.Image)
}

func (r request) withImage(found *image.Image) request {
	r.image = found
	if found != nil {
		r.jail = application.WithImageVolumes(r.jail, found.Volumes)
	}

	return r
}

// reassigns reports whether the control plane has redeployed a jail that belongs to an application:
// the request's generation label differs from the one in old. A redeployment starts the jail again
// even if it was stopped or has finished.
func (r request) reassigns(old record.Record) bool {
	const generation = clusterapi.GenerationLabel

	isNew := old.Spec != nil && old.Spec.Metadata.Labels[generation] != r.jail.Metadata.Labels[generation]

	return isNew && r.jail.Metadata.Application() != ""
}

// resolve validates the jail document j, determines its exact image, and returns both as a request.
// Call it without the jail's lock, because it may contact an image registry.
//
// An existing jail keeps the image digest that it has, even if the tag has moved. The tag is looked
// up again only if recreate is set, or if the spec has recreateOnChange and this host knows the
// tag.
func (a *admitter) resolve(
	ctx context.Context, j *apijail.Jail, secrets apijail.BoundSecrets, recreate bool,
) (req request, err error) {
	req = request{jail: j, secrets: secrets, recreate: recreate}
	if err := j.Validate().Err(); err != nil {
		return req, err
	}

	if apijail.IsBaseImage(j.Spec.Image) {
		if recreate {
			req.newRoot, err = a.imageChanged(ctx, j)
		}

		return req, err
	}

	followsTag := j.Spec.RecreateOnChange && a.options.Images.Tagged(j.Spec.Image) != nil

	current, _ := a.registry.get(j.Metadata.Name)
	for _, rec := range slices.Backward(current.record.WithNext()) {
		if rec.Spec.Spec.Image == j.Spec.Image && !recreate && !followsTag {
			return req.withImage(rec.Image), nil
		}
	}

	found, err := a.options.Images.Resolve(image.WithLogins(ctx, secrets.Logins), j.Spec.Image, recreate)

	return req.withImage(found), err
}

// imageChanged reports whether an operator has changed a jail's base image since the jail's root was cloned from it.
func (a *admitter) imageChanged(ctx context.Context, j *apijail.Jail) (bool, error) {
	current, _ := a.registry.get(j.Metadata.Name)
	old := current.record

	if a.options.Driver.ImageChanged == nil || old.Spec == nil || old.ImageID() != j.Spec.Image {
		return false, nil
	}

	return a.options.Driver.ImageChanged(ctx, rootDataset(a.options.Pool, rootOf(old)))
}

// admit validates a request to create or update a jail. If the request is acceptable, admit calls
// accept with the jail state that should be stored. No other jail can take this jail's address,
// ports or volumes until accept returns.
func (a *admitter) admit(ctx context.Context, host *hostCache, req request, accept func(record.Record) error) error {
	name := req.jail.Metadata.Name
	current, _ := a.registry.get(name)
	if err := checkChangeable(current, req.jail); err != nil {
		return err
	}

	old := current.record

	unchanged := record.SameJSON(old.Spec, req.jail) && record.SameJSON(old.Image, req.image) && record.SameJSON(old.Secrets, req.secrets)

	switch {
	case old.Spec != nil && old.HasTried(req.jail):
		return accept(old)
	case old.Update.IsTrialUnderWay() && unchanged:
		return accept(old)
	case old.Update.IsTrialUnderWay():
		return driver.ErrBusy.Withf("apply jail %s: the agent is %s: apply the jail again afterwards",
			name, trialActivity(old.Update))
	}

	// A new request clears the last failure. New values of Secrets alone do not, unless the failure was caused by
	// values too: they say nothing about a document that has failed.
	if !req.onlySecrets || old.FailedSecrets != nil {
		old.Failure = record.Failure{}
		old.FailedSecrets = nil
	}

	if old.Next == nil && unchanged && !req.newRoot {
		retriesFirstTrial := old.Phase == record.Failed && old.Update.IsFirstTrial() && !req.noStart

		return accept(old.ResumedIf(req.start || retriesFirstTrial))
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	wanted := req.record().Awaiting()

	// A repeated request does not take a waiting successor out of its release.
	if old.Next != nil && old.Next.Hash() == wanted.Hash() {
		wanted.Release = cmp.Or(wanted.Release, old.Next.Release)
		req.mayMigrate = req.mayMigrate || old.Next.Update.MayMigrate
	}

	listed, err := host.listFor(ctx, false, append(old.WithNext(), wanted)...)
	if err != nil {
		listed = &listing{}
		listed.datasets.err = err
	}

	// The checks that concern only this jail may be slow, so they run before a.mu is taken.
	inPlace, err := a.checkAlone(ctx, listed, old, wanted, req)
	if err != nil {
		return err
	}

	var hasSurge bool

	if old.Spec != nil && !inPlace && !req.noStart && a.needsSurge(&current, wanted) {
		// A rollback is too urgent to be refused. If there is no room for a surge replica, it accepts a short outage.
		err := a.checkRoomForSurge(ctx, name)
		if err != nil && req.rollback == nil {
			return err
		}

		hasSurge = err == nil
	}

	wanted.Update = current.updateTo(wanted.Version, hasSurge, req.isGuarded || req.rollback != nil)
	wanted.Update.MayMigrate = req.mayMigrate && wanted.Update.IsWatched()

	var spaceErr error
	if listed.datasets.err == nil {
		spaceErr = a.host().CheckSpace(ctx, listed.datasets.value, req.jail)
	}

	// The remaining checks concern resources that jails compete for, such as addresses and ports.
	a.mu.Lock()
	defer a.mu.Unlock()

	wanted.Address, err = a.assignAddress(listed, old, req.jail)
	if err != nil {
		return err
	}

	if err := a.checkConflicts(listed, old, wanted); err != nil {
		return fmt.Errorf("apply jail %s: %w", name, err)
	}

	if spaceErr != nil {
		return spaceErr
	}

	rec, err := a.merge(listed, old, wanted, inPlace)
	if err != nil {
		return err
	}

	if req.successor != nil {
		rec.Next = req.successor
	}

	if req.noStart {
		return accept(rec.Unstarted())
	}

	return accept(rec.ResumedIf(req.start || req.reassigns(old)))
}

// checkAlone validates the wanted definition of a jail, except for conflicts with other jails.
// inPlace is true if the existing jail, old, can be updated without replacing its root file system.
func (a *admitter) checkAlone(
	ctx context.Context,
	listed *listing,
	old, wanted record.Record,
	req request,
) (inPlace bool, err error) {
	if old.Spec != nil {
		inPlace, err = a.checkUpdate(ctx, listed, old, wanted, req)
		if err != nil {
			return false, err
		}
	}

	// Only a definite refusal rejects the jail, and a host that does not respond does not. The check is repeated when
	// the jail starts.
	if err := a.owners.Check(ctx, wanted.Owner(), wanted.ManagedVolumes()...); jailapi.ReasonOf(err) == jailapi.Forbidden {
		return false, fmt.Errorf("apply jail %s: %w", wanted.Name(), err)
	}

	if err := a.host().CheckSpec(ctx, wanted, a.options.sandboxOf(wanted)); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.Name(), err)
	}

	// New values of a Secret are accepted even if they name a repository that is not allowed. The backups must then
	// fail, rather than continue to go to the old repository.
	if err := a.checkBackups(listed, old, wanted); err != nil && !req.onlySecrets {
		return false, fmt.Errorf("apply jail %s: %w", wanted.Name(), err)
	}

	if err := volume.CheckAdoptions(wanted.Spec, a.options.Pool, listed.datasets.value, a.options.Driver.Directories); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.Name(), err)
	}

	if err := a.checkTrial(old, wanted); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.Name(), err)
	}

	if old.Spec == nil || inPlace || old.Phase.TearsDown() {
		return inPlace, nil
	}

	// The worker repeats this check once the image has been pulled, which also covers a listing that has failed.
	return false, a.options.checkSuccessor(ctx, old, wanted, listed.datasets.value)
}

// checkBackups validates the backup settings of the jail wanted, including whether this host allows
// the repository. The repository check is skipped for a jail that has just moved here from another
// node. That jail must be able to start, so its backups report the problem instead.
func (a *admitter) checkBackups(l *listing, old, wanted record.Record) error {
	for _, backup := range backupsOf(wanted) {
		if err := volume.CheckDump(backup, wanted.Spec); err != nil {
			return err
		}

		asksForVerification := backup.VerifyEvery != "" && backup.VerifyEvery != apijail.VerifyNever

		if backup.Dump != nil || asksForVerification {
			if err := a.options.scratch().CheckProbe(wanted.Name(), wanted.Workload().ReadinessProbe()); err != nil {
				return err
			}
		}

		_, hasVolume := l.datasets.value[volume.Dataset(a.options.Pool, backup.Volume)]
		hasArrived := hasVolume && old.Spec == nil && !wanted.IsStandalone()

		// Values is nil in a dry run whose set has yet to create the Secret.
		if hasArrived || backup.Values == nil {
			continue
		}

		if _, err := a.options.Allowed.CheckBackup(backup.Secret, backup.Values); err != nil {
			return err
		}
	}

	return nil
}

// checkChangeable returns an error if the jail cannot accept any spec at the moment, or if the new spec would change
// the jail's owner, which is either the host or a cluster.
func checkChangeable(current entry, j *apijail.Jail) error {
	name := j.Metadata.Name
	old := current.record

	switch {
	case current.readErr != nil:
		return fmt.Errorf("apply jail %s: %w", name, current.readErr)
	case old.Spec == nil:
		return nil
	case old.Spec.Metadata.Labels[clusterapi.ClusterLabel] != j.Metadata.Labels[clusterapi.ClusterLabel]:
		return driver.ErrExists.Withf(
			"jail %s has another owner: change a cluster's jail with --context-file, and a local jail without it", name)
	case old.StandsInFor() != j.Metadata.Labels[apijail.SurgeLabel]:
		return driver.ErrExists.Withf("the name %s is needed for both a jail and a surge replica: rename the jail", name)
	case old.Phase == record.Deleting:
		return driver.ErrBusy.Withf("apply jail %s: the jail is being deleted: "+
			"apply it again when the deletion has finished", name)
	}

	return nil
}

// checkUpdate reports whether a jail can be updated from old to wanted without replacing its root
// file system. If not, the jail has to be recreated, and checkUpdate returns an error unless that
// is allowed, for example by req.recreate.
func (a *admitter) checkUpdate(
	ctx context.Context,
	l *listing,
	old, wanted record.Record,
	req request,
) (inPlace bool, err error) {
	immutable := apijail.Transition(old.Spec, wanted.Spec)
	needsNewRoot := req.newRoot || old.ImageID() != wanted.ImageID() ||
		apijail.NeedsNewRoot(old.Workload().EffectiveSpec(), wanted.Workload().EffectiveSpec())

	if immutable == nil && !needsNewRoot && old.Phase != record.Replacing {
		return true, admission.CheckUsers(a.options.Driver.Datasets.Path(rootDataset(a.options.Pool, rootOf(old))), wanted)
	}

	// A jail that is still waiting for its image has no root to lose, and is in one of these two phases. In any other
	// phase, the root may be missing only temporarily, for example during a restore.
	awaitsCreation := old.Phase == record.Creating || old.Phase == record.Restarting
	_, hasRoot := l.datasets.value[rootDataset(a.options.Pool, rootOf(old))]
	nothingToLose := awaitsCreation && !hasRoot && l.datasets.err == nil

	switch {
	case req.recreate, wanted.Spec.Spec.RecreateOnChange, nothingToLose, old.Next != nil:
		return false, a.checkDestroy(ctx, old)
	case immutable != nil:
		return false, immutable
	}

	return false, driver.ErrBusy.Withf("the jail's image changed during this request: apply the jail again")
}

// merge combines a jail's stored state, old, with its new definition, wanted, and returns the state
// to store. A new jail simply gets wanted. If inPlace is set, old gets the new spec. Otherwise
// wanted is put in old.Next, so that the jail is later recreated from it.
func (a *admitter) merge(l *listing, old, wanted record.Record, inPlace bool) (rec record.Record, err error) {
	if old.Spec == nil {
		wanted.Instance, err = a.options.Store.freeInstance(wanted.Name())
		if err != nil {
			return wanted, err
		}

		return a.planFirstTrial(l, wanted)
	}

	losesSecrets := old.Spec.Spec.Sensitive() && !wanted.Spec.Spec.Sensitive()
	old.HadSecrets = old.HadSecrets || losesSecrets

	if inPlace {
		rec = old.WithSpec(wanted.Spec, wanted.Secrets)
		rec.Release = wanted.Release

		return rec.WithTrialAfter(old, false), nil
	}

	wanted.HadSecrets = old.HadSecrets

	if old.Phase == record.Replacing {
		wanted.Phase = old.Next.Phase // a stopped jail stays stopped
	}

	old.Next = &wanted

	return old, nil
}

// checkDestroy returns ErrBusy if the driver says that a jail's root file system cannot be
// destroyed. It ignores other errors, because the check is repeated before the jail is stopped.
func (a *admitter) checkDestroy(ctx context.Context, rec record.Record) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	err := a.options.Driver.Datasets.CanDestroy(ctx, rootDataset(a.options.Pool, rootOf(rec)))
	if errors.Is(err, driver.ErrBusy) {
		return err
	}

	return nil
}

// lockVolume reserves the named volume for deletion, unless check returns an error. Until unlock is
// called, any request for a jail that declares the volume is rejected.
func (a *admitter) lockVolume(name string, check func() error) (unlock func(), err error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if err := check(); err != nil {
		return nil, err
	}

	return a.markRemoving(volume.Dataset(a.options.Pool, name), "volume "+name)
}

// lockImage reserves an image for deletion, as lockVolume does for a volume. It returns ErrBusy if a jail uses the
// image. Error messages use the ref argument as the image's name.
func (a *admitter) lockImage(ref, id string) (unlock func(), err error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if users := a.registry.imageUsers(id); len(users) > 0 {
		return nil, driver.ErrBusy.Withf("image %s is in use: delete these jails first: %s",
			ref, strings.Join(users, ", "))
	}

	return a.markRemoving(ImageDataset(a.options.Pool, id), "image "+ref)
}

// markRemoving records that a dataset is being deleted, so that jails which need it are rejected until unlock is
// called. The caller must hold a.mu.
func (a *admitter) markRemoving(dataset, what string) (unlock func(), err error) {
	if a.removing[dataset] {
		return nil, driver.ErrBusy.Withf("%s is still being deleted", what)
	}

	a.removing[dataset] = true

	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()

		delete(a.removing, dataset)
	}, nil
}
