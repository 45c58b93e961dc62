package nodeconfig

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/service/restart"
)

// An inventorySync compares the inventory list of one NodeConfig with its spec, and keeps the list up to date.
type inventorySync struct {
	applier *Applier
	config  *Config
	store   *inventory.Store
	note    func(string)

	// active are the resources that apply to the host. units are restarted or reloaded when their objects change.
	active []v1alpha1.Resource
	units  restart.Units
	// skipped are the resources whose when is false.
	skipped []v1alpha1.Resource
	// prune is spec.prune of the revision that is being enforced.
	prune bool

	describe  sync.Once
	described []object // see declared

	list    *inventory.List
	loadErr error
	noted   bool // see noteOrphaned

	neverChanged sync.Map // by ID; see wasNeverChanged
}

// inventorySync returns the inventorySync for a rendered spec, with the stored list loaded. A KataConfig has no
// inventory, because the kata agent removes its single file itself.
func (a *Applier) inventorySync(id string, c *Config, spec v1alpha1.NodeConfigSpec) *inventorySync {
	if c.isKataConfig() {
		spec = v1alpha1.NodeConfigSpec{}
	}

	hidden := redactor{values: c.Hidden}
	s := &inventorySync{
		applier: a,
		config:  c,
		store:   a.inventory(),
		note:    func(note string) { a.env.Note(id, hidden.text(note)) },
		prune:   spec.Prune,
	}

	for _, r := range spec.AllResources() {
		if skipped(r) {
			s.skipped = append(s.skipped, r)
		} else {
			s.active = append(s.active, r)
		}
	}

	if len(spec.Services)+len(spec.Reload) > 0 {
		s.units = restart.Units{Restart: spec.Services, Reload: spec.Reload}
	}

	s.load()

	return s
}

func (s *inventorySync) load() {
	file := FileName(s.config.Name)
	if isUnlisted := s.applier.listed != nil && !s.applier.listed[file]; isUnlisted || s.config.isKataConfig() {
		s.list = new(inventory.List)
		return
	}

	s.list, s.loadErr = s.store.Load(file)

	if len(s.list.Entries) > 0 {
		identifyArchives(s.declared(), s.list)
	}
}

// declared returns the objects that the spec declares. They are computed on first use, because a run that only compares
// needs them only if the inventory has entries.
func (s *inventorySync) declared() []object {
	s.describe.Do(func() {
		for _, r := range s.active {
			for _, o := range s.objects(r) {
				o.Units = s.units
				s.described = append(s.described, o)
			}
		}
	})

	return s.described
}

// objects returns the objects that a resource manages.
func (s *inventorySync) objects(r v1alpha1.Resource) []object {
	return s.config.objects(describeResource(r, s.applier.env.Handlers))
}

func (s *inventorySync) declares(id string) bool {
	return slices.ContainsFunc(s.declared(), func(o object) bool { return o.ID == id })
}

// left returns the files, packages and so on that the NodeConfig declared earlier, but no longer
// does.
func (s *inventorySync) left() (entries []inventory.Entry) {
	for _, e := range s.list.Entries {
		if !s.declares(e.ID) {
			entries = append(entries, e)
		}
	}

	return entries
}

// open loads the record of how Keel has changed an entry's object, including the object's original state.
func (s *inventorySync) open(e inventory.Entry) (*inventory.Object, error) {
	spec, err := s.spec(e)
	if err != nil {
		return nil, err
	}

	o, err := s.store.Object(e.ID, spec.Handler, s.applier.Handlers.Request(spec))
	if err == nil && e.Claim.IsPart() && accounts.IsSSHDConfig(e.Claim.In) {
		o.Redeclared = s.textsIn(e.Claim.In)
	}

	return o, err
}

// textsIn returns the lines and blocks that the NodeConfig declares in a file.
func (s *inventorySync) textsIn(file string) (texts []string) {
	for _, r := range s.active {
		if r.Params["path"] == file && r.Params["ensure"] != "absent" {
			texts = append(texts, r.Params["line"], r.Params["content"])
		}
	}

	return texts
}

// spec returns the handler.Spec for an entry, without parameters.
func (s *inventorySync) spec(e inventory.Entry) (handler.Spec, error) {
	h, err := s.applier.env.Handlers.Lookup(e.Handler)

	return handler.Spec{
		ID:             s.config.Name,
		Subject:        e.Label,
		Handler:        h,
		WithholdOutput: e.Sensitive,
		Verifier:       s.applier.verifier(e.Sensitive),
		Note:           s.note,
	}, err
}

// next returns the updated list of what the NodeConfig has on the host: first what it no longer
// declares, with Left set, and then what it declares. applied says whether the current parameters
// were applied successfully. If not, the entries keep their stored Digest and Secret fields.
func (s *inventorySync) next(applied bool) *inventory.List {
	next := &inventory.List{Name: s.config.Name, Owner: s.owner()}

	for _, e := range s.left() {
		e.Left = true
		e.Digest = ""
		next.Entries = append(next.Entries, e)
	}

	for _, o := range s.declared() {
		e := o.Entry
		if !applied {
			e.Digest = s.known(e.ID).Digest
			e.Secret = s.known(e.ID).Secret
			e.Credentials = restart.Union(s.known(e.ID).Credentials, e.Credentials) // the earlier ones may still work
		}

		if next.Find(e.ID) == nil {
			next.Entries = append(next.Entries, e)
		}
	}

	return next
}

// known returns what the inventory has stored about the file, package or other object with the
// given id. It returns the zero Entry if the NodeConfig did not declare that object in its last
// run.
func (s *inventorySync) known(id string) inventory.Entry {
	if e := s.list.Find(id); e != nil && !e.Left {
		return *e
	}

	return inventory.Entry{}
}

func (s *inventorySync) owner() inventory.Owner {
	switch {
	case s.applier.Source != "":
	case s.list.Owner.Source != "", s.config.Deleted: // the CLI does not take the list over from an agent
		return s.list.Owner
	default:
		return s.cliOwner()
	}

	owner := inventory.Owner{Source: s.applier.Source, UID: s.config.UID, Prune: s.config.prunesOnDeletion()}
	if owner.Prune {
		owner.Rollout = s.config.Rollout
		owner.AllowLockout = s.config.AllowLockout
	}

	return owner
}

// cliOwner returns what keel apply must remember in order to clean up if the NodeConfig is later
// deleted, such as its folder and whether it asks for pruning.
func (s *inventorySync) cliOwner() inventory.Owner {
	// Keep the recorded folder if the user applies only one of its files or subfolders.
	owner := inventory.Owner{Folder: s.config.folder, Rollout: s.config.Rollout, AllowLockout: s.config.AllowLockout}

	if localfile.IsWithin(s.config.dir, s.list.Owner.Folder) {
		owner.Folder = s.list.Owner.Folder
	}

	owner.Prune = owner.Folder != "" && s.config.prunesOnDeletion()

	return owner
}

// save stores a list, unless nothing has changed.
func (s *inventorySync) save(ctx context.Context, next *inventory.List) error {
	if err := s.loadErr; err != nil || s.isStored(next) {
		return err
	}

	for _, e := range next.Entries {
		if isNew := !e.Left && s.known(e.ID).ID == ""; isNew {
			if err := s.dropStaleHistory(ctx, e); err != nil {
				return err
			}
		}
	}

	save := s.store.Save
	if s.isStored(s.withStoredDigests(*next)) {
		save = s.store.SaveDigests
	}

	if err := save(ctx, FileName(s.config.Name), next); err != nil {
		s.applier.deciders.drop() // the file may have been replaced
		return err
	}

	s.list = next
	s.applier.deciders.saved(next)

	return nil
}

func (s *inventorySync) withStoredDigests(list inventory.List) *inventory.List {
	list.Entries = slices.Clone(list.Entries)
	for i, e := range list.Entries {
		list.Entries[i].Digest = s.known(e.ID).Digest
	}

	return &list
}

func (s *inventorySync) isStored(next *inventory.List) bool {
	neverStored := s.list.Name == "" && len(next.Entries) == 0
	return neverStored || equality.Semantic.DeepEqual(next, s.list)
}

// dropStaleHistory discards outdated backups when a NodeConfig starts to declare a file or package
// that Keel has managed before. They are outdated if it has been changed since, and no other
// NodeConfig declares it. Pruning will then restore the current state instead.
func (s *inventorySync) dropStaleHistory(ctx context.Context, e inventory.Entry) error {
	o, err := s.open(e)
	if err != nil || !o.Changed() {
		return err
	}

	condition, err := o.Condition(ctx)
	if err != nil || condition == revert.Intact {
		return err
	}

	holder, err := s.listedBy(e.ID)
	if err != nil || holder != "" {
		return err
	}

	return o.Forget(ctx)
}

// listedBy returns the name of another NodeConfig that declared the object in its last run, or "".
func (s *inventorySync) listedBy(id string) (string, error) {
	lists, err := s.store.Lists()
	if name := newListIndex(lists).other(s.config.Name, id); name != "" {
		return name, nil
	}

	return "", err
}

// tolerate turns an error from updating the inventory into a note for the user. Otherwise a full disk would prevent the
// very change that frees space. The error is returned if the NodeConfig asks for pruning, because pruning depends on
// the inventory.
func (s *inventorySync) tolerate(err error) error {
	if err == nil {
		return nil
	}

	err = fmt.Errorf("update the inventory: %w", err)
	if s.prune {
		return err
	}

	s.note(err.Error() + "; this change cannot be pruned")

	return nil
}
