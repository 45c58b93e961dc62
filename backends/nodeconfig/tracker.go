package nodeconfig

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// A tracker adds the changes of one resource to the inventory.
type tracker struct {
	inv      *inventorySync
	resource v1alpha1.Resource
}

// tracker returns the handler.Tracker for a resource. It returns nil for a KataConfig, which has no inventory.
func (s *inventorySync) tracker(r v1alpha1.Resource) handler.Tracker {
	if s.config.isKataConfig() {
		return nil
	}

	return tracker{s, r}
}

// Track implements handler.Tracker.
func (t tracker) Track(ctx context.Context, req handler.Request) (handler.Tracking, error) {
	r := t.resource
	r.Params = req.Params

	tracking := &tracking{inv: t.inv}
	tracking.err = tracking.begin(ctx, req, t.inv.objects(r))

	if mustWait := errors.As(tracking.err, new(*drift.Wait)); mustWait {
		return nil, tracking.err
	}

	return tracking, tracking.failure()
}

// A tracking records what one call of a handler changes on the host, so that pruning can revert it
// later. After its first error, it records nothing more.
type tracking struct {
	inv     *inventorySync
	changes []*inventory.Change
	err     error
}

func (t *tracking) begin(ctx context.Context, req handler.Request, objects []object) error {
	if len(objects) == 0 {
		return nil
	}

	inv := t.inv
	if err := inv.save(ctx, inv.next(false)); err != nil {
		return err
	}

	for _, o := range objects {
		if i := slices.IndexFunc(inv.declared(), func(other object) bool { return o.is(other.Entry) }); i >= 0 {
			o.ID = inv.declared()[i].ID // see identifyArchives
		}

		change, err := inv.change(ctx, req, o, inv.known(o.ID).Digest == o.Digest)
		if err != nil {
			return err
		}

		t.changes = append(t.changes, change)
	}

	return nil
}

func (s *inventorySync) change(ctx context.Context, req handler.Request, o object, repair bool) (*inventory.Change, error) {
	history, err := s.store.Object(o.ID, o.handler, req)
	if err != nil {
		return nil, err
	}

	return history.Change(ctx, inventory.Options{
		Declared:  o.described,
		Repair:    repair,
		KeepAll:   s.prune,
		WasSecret: s.known(o.ID).Secret,
	})
}

// failure returns an error if a change could not be recorded, and must therefore not be made. That
// applies only with spec.prune, which depends on the records. Otherwise failure returns nil, and
// Done warns the user.
func (t *tracking) failure() error {
	if t.inv.prune {
		return t.inv.tolerate(t.err)
	}

	return nil
}

// Record implements host.Recorder.
func (t *tracking) Record(ctx context.Context, c host.Change) error {
	for _, change := range t.changes {
		if t.err == nil {
			t.err = change.Record(ctx, c)
		}
	}

	return t.failure()
}

// Done implements handler.Tracking.
func (t *tracking) Done(ctx context.Context, changed bool, failure error) error {
	for _, change := range t.changes {
		if t.err == nil {
			t.err = change.Seal(ctx, changed, failure == nil)
		}
	}

	if failure != nil && !changed {
		return nil // the handler's error has the same cause, or a more important one
	}

	return t.inv.tolerate(t.err)
}

// HasOutdatedRecords reports whether the stored list of what the NodeConfig has on the host needs
// to be rewritten after a successful run. If not, it also tells the user about orphaned resources,
// which otherwise happens during the rewrite. It implements drift.Reconciler.
func (r *Run) HasOutdatedRecords(ctx context.Context) bool {
	s := r.inventory
	if r.unresolved != nil || s.loadErr != nil {
		return false
	}

	next := s.afterRun(ctx)
	if !s.isStored(next) {
		return true
	}

	s.noteOrphaned(next)

	return false
}

// noteOrphaned tells the user of keel apply once which objects are orphaned. An agent reports them in the status
// instead. Objects that pruning has kept were named then, and are left out.
func (s *inventorySync) noteOrphaned(list *inventory.List) {
	var labels []string

	for _, e := range list.Entries {
		if e.Left && e.Kept == "" && !s.list.Find(e.ID).Pruned {
			labels = append(labels, e.Label)
		}
	}

	if len(labels) > 0 && s.applier.cli && !s.noted {
		s.noted = true
		s.note("orphaned: " + handler.Listed(labels))
	}
}

// afterRun returns the list of what the NodeConfig has on the host after a successful run: the
// orphaned objects, and then the declared ones. A NodeConfig that is suspended or in Audit mode
// keeps its stored entries, and only List.Owner is updated.
func (s *inventorySync) afterRun(ctx context.Context) *inventory.List {
	if s.config.intent() != Apply {
		next := *s.list
		next.Owner = s.owner()

		return &next
	}

	next := s.next(true)
	declared := next.Entries[len(s.left()):]

	next.Entries = nil
	for _, e := range s.orphaned(ctx) {
		e.Left = true
		e.Digest = ""
		e.Pruned = false
		e.Restored = false
		next.Entries = append(next.Entries, e)
	}

	next.Entries = append(next.Entries, declared...)

	return next
}

// update brings the inventory up to date after a successful run. It removes the histories that are no longer needed,
// and stores the list.
func (s *inventorySync) update(ctx context.Context) error {
	next := s.afterRun(ctx)

	released := s.released(next)
	s.noteAdopted(ctx, released)
	s.noteRemainingAccess(ctx, released)

	for _, e := range s.left() {
		if e.Pruned || next.Find(e.ID) == nil {
			if err := s.forget(ctx, e); err != nil {
				return err
			}
		}
	}

	// Seal the objects whose parameters are new, in case a crash has interrupted their change before it was sealed.
	for _, o := range s.declared() {
		known := s.known(o.ID)

		hasNewParams := (known.ID != "" || o.IsScript()) && known.Digest != o.Digest
		if hasNewParams && next.Find(o.ID).Digest == o.Digest {
			if err := s.seal(ctx, o); err != nil {
				return err
			}
		}
	}

	return s.save(ctx, next)
}

func (s *inventorySync) seal(ctx context.Context, o object) error {
	spec, err := s.spec(o.Entry)
	if err != nil {
		return err
	}

	spec.Sensitive = s.config.secretResources[o.Resource]

	change, err := s.change(ctx, s.applier.Handlers.Request(spec), o, true)
	if err != nil {
		return err
	}

	return change.Seal(ctx, false, true)
}

// forget deletes the record of how Keel has changed the file, package or other object of e. If
// another NodeConfig now declares that object, the record passes to that NodeConfig instead.
func (s *inventorySync) forget(ctx context.Context, e inventory.Entry) error {
	successors, err := s.successors(e)
	if err != nil {
		return err
	}

	successor := successors[e.ID]
	if successor.sharesHistory() {
		return nil
	}

	o, err := s.open(e)
	if err == nil && successor.id != "" {
		err = o.CopyHistoryTo(ctx, successor.id)
	}
	if err != nil {
		return err
	}

	return o.Forget(ctx)
}
