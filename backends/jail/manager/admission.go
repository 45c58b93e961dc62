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
	"github.com/tlspu/keel/backends/jail/volume"
)

// queryTimeout limits how long the validation of a jail's spec waits for the host's state. After
// the timeout, validation continues without that state, because a client is waiting for the answer.
const queryTimeout = jailapi.ResponseTimeout / 2

// admission validates requests before anything on the host is changed. It accepts or rejects the
// spec of a jail, and decides whether a volume or an image may be deleted.
type admission struct {
	options  *Options
	registry *registry
	owners   *volume.Owners
	vacated  []apijail.Port // only in a DryRun: the ports that the set's jails and the leaving jails publish now

	// mu is held from the check for conflicts until the record is in the registry, so that no two jails get the same
	// address or port. Do not wait for the driver while holding mu.
	mu       sync.Mutex
	removing map[string]bool // the datasets of volumes and images that are being deleted
}

func newAdmission(o *Options, registry *registry) *admission {
	return &admission{options: o, registry: registry, removing: map[string]bool{}}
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

	// rollback is set if the request returns to a previous version. The function adjusts that version's record before
	// the record is stored.
	rollback func(Record) Record

	// onlySecrets is set if the spec has been admitted before, and only the values of its Secrets have changed.
	onlySecrets bool

	// successor is set if the current version of a jail gets new values of its Secrets while a successor is waiting.
	// The admitted record then keeps this successor as its Next.
	successor *Record
}

func (r request) volumes() []string { return Record{Spec: r.jail}.managedVolumes() }

// record returns the version that the request asks for.
func (r request) record() Record { return Record{Spec: r.jail, Image: r.image, Secrets: r.secrets} }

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
func (r request) reassigns(old Record) bool {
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
func (a *admission) resolve(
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
	for _, record := range slices.Backward(current.record.withNext()) {
		if record.Spec.Spec.Image == j.Spec.Image && !recreate && !followsTag {
			return req.withImage(record.Image), nil
		}
	}

	found, err := a.options.Images.Resolve(image.WithLogins(ctx, secrets.Logins), j.Spec.Image, recreate)

	return req.withImage(found), err
}

// imageChanged reports whether an operator has changed a jail's base image since the jail's root was cloned from it.
func (a *admission) imageChanged(ctx context.Context, j *apijail.Jail) (bool, error) {
	current, _ := a.registry.get(j.Metadata.Name)
	old := current.record

	if a.options.Driver.ImageChanged == nil || old.Spec == nil || old.imageID() != j.Spec.Image {
		return false, nil
	}

	return a.options.Driver.ImageChanged(ctx, rootDataset(a.options.Pool, old.rootName()))
}

// admit validates a request to create or update a jail. If the request is acceptable, admit calls
// accept with the jail state that should be stored. No other jail can take this jail's address,
// ports or volumes until accept returns.
func (a *admission) admit(ctx context.Context, host *hostCache, req request, accept func(Record) error) error {
	name := req.jail.Metadata.Name
	current, _ := a.registry.get(name)
	if err := checkChangeable(current, req.jail); err != nil {
		return err
	}

	old := current.record

	unchanged := sameJSON(old.Spec, req.jail) && sameJSON(old.Image, req.image) && sameJSON(old.Secrets, req.secrets)

	switch {
	case old.Spec != nil && old.hasTried(req.jail):
		return accept(old)
	case old.Trial.isUnderWay() && unchanged:
		return accept(old)
	case old.Trial.isUnderWay():
		return driver.ErrBusy.Withf("apply jail %s: the agent is %s: apply the jail again afterwards",
			name, old.Trial.activity())
	}

	// A new request clears the last failure. New values of Secrets alone do not, unless the failure was caused by
	// values too: they say nothing about a document that has failed.
	if !req.onlySecrets || old.FailedSecrets != nil {
		old.FailedUpdate = ""
		old.FailedOutput = ""
		old.FailedSecrets = nil
	}

	if old.Next == nil && unchanged && !req.newRoot {
		retriesFirstTrial := old.Phase == Failed && old.Trial.isFirst() && !req.noStart

		return accept(old.resumedIf(req.start || retriesFirstTrial))
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	wanted := Record{Phase: Creating, Spec: req.jail, Image: req.image, Secrets: req.secrets, Release: req.release}.awaiting()

	// A repeated request does not take a waiting successor out of its release.
	if old.Next != nil && old.Next.version() == wanted.version() {
		wanted.Release = cmp.Or(wanted.Release, old.Next.Release)
	}

	listed, err := host.listFor(ctx, false, append(old.withNext(), wanted)...)
	if err != nil {
		listed = &listing{}
		listed.datasets.err = err
	}

	// The checks that concern only this jail may be slow, so they run before a.mu is taken.
	inPlace, err := a.checkAlone(ctx, listed, old, wanted, req)
	if err != nil {
		return err
	}

	if old.Spec != nil && !inPlace && !req.noStart && a.needsSurge(&current, wanted) {
		// A rollback is too urgent to be refused. If there is no room for a surge replica, it accepts a short outage.
		err := a.checkRoomForSurge(ctx, name)
		if err != nil && req.rollback == nil {
			return err
		}

		wanted.AwaitsSurge = err == nil
	}

	wanted.Rollout = current.rolloutFor(wanted, req.isGuarded || req.rollback != nil)

	spaceErr := a.checkSpace(ctx, listed, req.jail)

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

	record, err := a.merge(listed, old, wanted, inPlace)
	if err != nil {
		return err
	}

	if req.successor != nil {
		record.Next = req.successor
	}

	if req.noStart {
		return accept(unstarted(record))
	}

	return accept(record.resumedIf(req.start || req.reassigns(old)))
}

// checkAlone validates the wanted definition of a jail, except for conflicts with other jails.
// inPlace is true if the existing jail, old, can be updated without replacing its root file system.
func (a *admission) checkAlone(
	ctx context.Context,
	listed *listing,
	old, wanted Record,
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
	if err := a.owners.Check(ctx, wanted.owner(), wanted.managedVolumes()...); jailapi.ReasonOf(err) == jailapi.Forbidden {
		return false, fmt.Errorf("apply jail %s: %w", wanted.name(), err)
	}

	if err := a.checkSpec(ctx, wanted); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.name(), err)
	}

	// New values of a Secret are accepted even if they name a repository that is not allowed. The backups must then
	// fail, rather than continue to go to the old repository.
	if err := a.checkBackups(listed, old, wanted); err != nil && !req.onlySecrets {
		return false, fmt.Errorf("apply jail %s: %w", wanted.name(), err)
	}

	if err := volume.CheckAdoptions(wanted.Spec, a.options.Pool, listed.datasets.value, a.options.Driver.Directories); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.name(), err)
	}

	if err := a.checkTrial(old, wanted); err != nil {
		return false, fmt.Errorf("apply jail %s: %w", wanted.name(), err)
	}

	if old.Spec == nil || inPlace || old.Phase.tearsDown() {
		return inPlace, nil
	}

	// The worker repeats this check once the image has been pulled, which also covers a listing that has failed.
	return false, a.options.checkSuccessor(ctx, old, wanted, listed.datasets.value)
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
	case old.standsInFor() != j.Metadata.Labels[apijail.SurgeLabel]:
		return driver.ErrExists.Withf("the name %s is needed for both a jail and a surge replica: rename the jail", name)
	case old.Phase == Deleting:
		return driver.ErrBusy.Withf("apply jail %s: the jail is being deleted: "+
			"apply it again when the deletion has finished", name)
	}

	return nil
}

// checkUpdate reports whether a jail can be updated from old to wanted without replacing its root
// file system. If not, the jail has to be recreated, and checkUpdate returns an error unless that
// is allowed, for example by req.recreate.
func (a *admission) checkUpdate(
	ctx context.Context,
	l *listing,
	old, wanted Record,
	req request,
) (inPlace bool, err error) {
	immutable := apijail.Transition(old.Spec, wanted.Spec)
	needsNewRoot := req.newRoot || old.imageID() != wanted.imageID() ||
		apijail.NeedsNewRoot(old.workload().EffectiveSpec(), wanted.workload().EffectiveSpec())

	if immutable == nil && !needsNewRoot && old.Phase != Replacing {
		return true, a.checkUsers(old, wanted)
	}

	// A jail that is still waiting for its image has no root to lose, and is in one of these two phases. In any other
	// phase, the root may be missing only temporarily, for example during a restore.
	awaitsCreation := old.Phase == Creating || old.Phase == Restarting
	_, hasRoot := l.datasets.value[rootDataset(a.options.Pool, old.rootName())]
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
func (a *admission) merge(l *listing, old, wanted Record, inPlace bool) (record Record, err error) {
	if old.Spec == nil {
		wanted.Instance, err = a.options.Store.freeInstance(wanted.name())
		if err != nil {
			return wanted, err
		}

		return a.planFirstTrial(l, wanted)
	}

	losesSecrets := old.Spec.Spec.Sensitive() && !wanted.Spec.Spec.Sensitive()
	old.HadSecrets = old.HadSecrets || losesSecrets

	if inPlace {
		record = old.withSpec(wanted.Spec, wanted.Secrets)
		record.Release = wanted.Release
		record.Trial = record.trialAfter(old, false)

		return record, nil
	}

	wanted.HadSecrets = old.HadSecrets

	if old.Phase == Replacing {
		wanted.Phase = old.Next.Phase // a stopped jail stays stopped
	}

	old.Next = &wanted

	return old, nil
}

// checkDestroy returns ErrBusy if the driver says that a jail's root file system cannot be
// destroyed. It ignores other errors, because the check is repeated before the jail is stopped.
func (a *admission) checkDestroy(ctx context.Context, record Record) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	err := a.options.Driver.Datasets.CanDestroy(ctx, rootDataset(a.options.Pool, record.rootName()))
	if errors.Is(err, driver.ErrBusy) {
		return err
	}

	return nil
}

// lockVolume reserves the named volume for deletion, unless check returns an error. Until unlock is
// called, any request for a jail that declares the volume is rejected.
func (a *admission) lockVolume(name string, check func() error) (unlock func(), err error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if err := check(); err != nil {
		return nil, err
	}

	return a.markRemoving(volume.Dataset(a.options.Pool, name), "volume "+name)
}

// lockImage reserves an image for deletion, as lockVolume does for a volume. It returns ErrBusy if a jail uses the
// image. Error messages use the ref argument as the image's name.
func (a *admission) lockImage(ref, id string) (unlock func(), err error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if users := a.registry.imageUsers(id); len(users) > 0 {
		return nil, driver.ErrBusy.Withf("image %s is in use: delete these jails first: %s",
			ref, strings.Join(users, ", "))
	}

	return a.markRemoving(imageDataset(a.options.Pool, id), "image "+ref)
}

// markRemoving records that a dataset is being deleted, so that jails which need it are rejected until unlock is
// called. The caller must hold a.mu.
func (a *admission) markRemoving(dataset, what string) (unlock func(), err error) {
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
