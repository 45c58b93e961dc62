package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/restart"
)

// An inventorySync keeps the inventory of one NodeConfig in step with its spec.
type inventorySync struct {
	host   *Applier
	config *Config
	store  *inventory.Store
	note   func(string)

	// active are the resources that apply to the host, and units those that read their objects.
	active []v1alpha1.Resource
	units  restart.Units
	// skipped are the resources whose when is false.
	skipped []v1alpha1.Resource
	// prune is set if the revision that is enforced asks for it.
	prune bool

	describe  sync.Once
	described []object // see declared

	list    *inventory.List
	loadErr error
	noted   bool // see noteOrphaned

	neverChanged sync.Map // by ID; see wasNeverChanged
}

// inventorySync returns the inventorySync for a rendered spec. It is nil for a KataConfig, whose agent removes its one
// file by itself.
func (h *Applier) inventorySync(id string, c *Config, spec v1alpha1.NodeConfigSpec) *inventorySync {
	if c.isKataConfig() {
		return nil
	}

	hidden := redactor{values: c.Hidden}
	l := &inventorySync{
		host:   h,
		config: c,
		store:  h.inventory(),
		note:   func(note string) { h.env.Note(id, hidden.text(note)) },
		prune:  spec.Prune,
	}

	for _, r := range spec.AllResources() {
		if skipped(r) {
			l.skipped = append(l.skipped, r)
		} else {
			l.active = append(l.active, r)
		}
	}

	if len(spec.Services)+len(spec.Reload) > 0 {
		l.units = restart.Units{Restart: spec.Services, Reload: spec.Reload}
	}

	l.load()

	return l
}

func (l *inventorySync) load() {
	file := FileName(l.config.Name)
	if l.host.listed != nil && !l.host.listed[file] {
		l.list = new(inventory.List)
		return
	}

	l.list, l.loadErr = l.store.Load(file)

	if len(l.list.Entries) > 0 {
		identifyArchives(l.declared(), l.list)
	}
}

// declared returns the objects of the spec. A comparison needs them only if the inventory has entries.
func (l *inventorySync) declared() []object {
	l.describe.Do(func() {
		for _, r := range l.active {
			for _, o := range l.objects(r) {
				o.Units = l.units
				l.described = append(l.described, o)
			}
		}
	})

	return l.described
}

// objects returns what a resource manages.
func (l *inventorySync) objects(r v1alpha1.Resource) []object {
	return l.config.objects(describeResource(r, l.host.env.Handlers))
}

func (l *inventorySync) declares(id string) bool {
	return slices.ContainsFunc(l.declared(), func(o object) bool { return o.ID == id })
}

// left returns the entries that the spec no longer declares.
func (l *inventorySync) left() (entries []inventory.Entry) {
	for _, e := range l.list.Entries {
		if !l.declares(e.ID) {
			entries = append(entries, e)
		}
	}

	return entries
}

// unreadable returns why the inventory is unknown, if that matters. Without root, it matters only for pruning.
func (l *inventorySync) unreadable() error {
	if l.loadErr == nil || (errors.Is(l.loadErr, fs.ErrPermission) && !l.prune) {
		return nil
	}

	return fmt.Errorf("read the inventory: %w", l.loadErr)
}

// open loads the history of an entry.
func (l *inventorySync) open(e inventory.Entry) (*inventory.Object, error) {
	spec, err := l.spec(e)
	if err != nil {
		return nil, err
	}

	return l.store.Object(e.ID, spec.Handler, l.host.Handlers.Request(spec))
}

// spec returns what the handler of an entry gets, apart from its parameters.
func (l *inventorySync) spec(e inventory.Entry) (handler.Spec, error) {
	h, err := l.host.env.Handlers.Lookup(e.Handler)

	return handler.Spec{
		ID:             l.config.Name,
		Subject:        e.Label,
		Handler:        h,
		WithholdOutput: e.Sensitive,
		Verifier:       l.host.verifier(e.Sensitive),
		Note:           l.note,
	}, err
}

// next returns the list with the declared objects. applied is set after a successful run.
func (l *inventorySync) next(applied bool) *inventory.List {
	next := &inventory.List{Name: l.config.Name, Owner: l.owner()}

	for _, e := range l.left() {
		e.Left = true
		e.Digest = ""
		next.Entries = append(next.Entries, e)
	}

	for _, o := range l.declared() {
		e := o.Entry
		if !applied {
			e.Digest = l.known(e.ID).Digest
			e.Secret = l.known(e.ID).Secret
		}

		if next.Find(e.ID) == nil {
			next.Entries = append(next.Entries, e)
		}
	}

	return next
}

// known returns the stored entry for a declared object. It is zero if the object is new.
func (l *inventorySync) known(id string) inventory.Entry {
	if e := l.list.Find(id); e != nil && !e.Left {
		return *e
	}

	return inventory.Entry{}
}

func (l *inventorySync) owner() inventory.Owner {
	switch {
	case l.host.Source != "":
	case l.list.Owner.Source != "": // the CLI does not take it from an agent
		return l.list.Owner
	default:
		return inventory.Owner{Rollout: l.config.Rollout, AllowLockout: l.config.AllowLockout}
	}

	owner := inventory.Owner{Source: l.host.Source, UID: l.config.UID, Prune: l.config.prunesOnDeletion()}
	if owner.Prune {
		owner.Rollout = l.config.Rollout
		owner.AllowLockout = l.config.AllowLockout
	}

	return owner
}

// save stores a list, unless nothing has changed.
func (l *inventorySync) save(ctx context.Context, next *inventory.List) error {
	if err := l.loadErr; err != nil || l.isStored(next) {
		return err
	}

	for _, e := range next.Entries {
		if isNew := !e.Left && l.known(e.ID).ID == ""; isNew {
			if err := l.dropStaleHistory(ctx, e); err != nil {
				return err
			}
		}
	}

	save := l.store.Save
	if l.isStored(l.withStoredDigests(*next)) {
		save = l.store.SaveDigests
	}

	if err := save(ctx, FileName(l.config.Name), next); err != nil {
		return err
	}

	l.list = next

	return nil
}

func (l *inventorySync) withStoredDigests(list inventory.List) *inventory.List {
	list.Entries = slices.Clone(list.Entries)
	for i, e := range list.Entries {
		list.Entries[i].Digest = l.known(e.ID).Digest
	}

	return &list
}

func (l *inventorySync) isStored(next *inventory.List) bool {
	neverStored := l.list.Name == "" && len(next.Entries) == 0
	return neverStored || equality.Semantic.DeepEqual(next, l.list)
}

// dropStaleHistory forgets an object that has passed into other hands since a NodeConfig declared it.
// What it is now is then what was there before.
func (l *inventorySync) dropStaleHistory(ctx context.Context, e inventory.Entry) error {
	o, err := l.open(e)
	if err != nil || !o.Changed() {
		return err
	}

	condition, err := o.Condition(ctx)
	if err != nil || condition == revert.Intact {
		return err
	}

	holder, err := l.listedBy(e.ID)
	if err != nil || holder != "" {
		return err
	}

	return o.Forget(ctx)
}

// listedBy returns another NodeConfig that declared an object in its last run, or "".
func (l *inventorySync) listedBy(id string) (string, error) {
	lists, err := l.store.Lists()
	if name := l.listedIn(lists, id); name != "" {
		return name, nil
	}

	return "", err
}

// listedIn is listedBy for lists that were read already.
func (l *inventorySync) listedIn(lists []*inventory.List, id string) string {
	for _, list := range lists {
		if e := list.Find(id); e != nil && !e.Left && list.Name != l.config.Name {
			return list.Name
		}
	}

	return ""
}

// tolerate turns a failure of the inventory into a warning, unless the NodeConfig relies on it. A full
// disk must not prevent the change that frees it.
func (l *inventorySync) tolerate(err error) error {
	if err == nil {
		return nil
	}

	err = fmt.Errorf("update the inventory: %w", err)
	if l.prune {
		return err
	}

	l.note(err.Error() + "; this change cannot be pruned")

	return nil
}
