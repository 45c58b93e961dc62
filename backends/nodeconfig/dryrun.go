package nodeconfig

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// A foreseen target is a resource in a dry run. An obstacle that an earlier document may remove does not block it.
type foreseen struct {
	drift.Planner

	forecast        *forecast
	lastingObstacle func(find func() error) error
}

func (t foreseen) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = t.Planner.Observe(ctx)

	obstacle := func() error { return cmp.Or(err, drift.Compare(declared, observed).Refusal()) }
	if t.forecast.isEmpty() || t.lastingObstacle(obstacle) != nil {
		return declared, observed, err
	}

	if err != nil {
		declared = drift.State{{Path: drift.Path{"state"}, Value: "applied"}}
		observed = drift.State{{Path: drift.Path{"state"}, Value: drift.UnknownFrom(err)}}
	}

	for i, field := range observed {
		observed[i] = provisional(field)
	}

	return declared, observed, nil
}

func (t foreseen) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, t.Planner) }

// try returns a refusal that a resource would meet only during its change, or after the steps so far.
func (f *forecast) try(ctx context.Context, h handler.Handler, c handler.Call, r handler.Resource) error {
	f.addAccounts(r)

	if err := f.reserveID(r, cmp.Or(c.Params["uid"], c.Params["gid"])); err != nil {
		return err
	}

	for _, account := range accountsOf(r) {
		f.stageHome(account, c.Params["home"])
	}

	previewer, ok := h.(handler.Previewer)
	if !ok || filesOf(r) == nil {
		return f.tryRemoval(ctx, h, c, r)
	}

	preview, _ := previewer.Preview(ctx, c.Request) // the observation has the error

	for _, e := range preview.Effects {
		last := host.Replace
		if e.Follow {
			last = host.Follow
		}

		if err := f.owners.CheckOwners(e.Path, last); err != nil && !f.ownersUnknown {
			return fmt.Errorf("change %s: %w", e.Path, err)
		}

		if err := f.validate(ctx, h, c, e); err != nil {
			return err
		}

		f.stage(e, c.Params["owner"], r.Objects[0].Container)
	}

	return nil
}

// reserveID fails if an earlier step gives the declared UID or GID of an account to another.
func (f *forecast) reserveID(r handler.Resource, number string) error {
	if number == "" || accountsOf(r) == nil {
		return nil
	}

	account := r.Objects[0].ID
	id := handler.Claim{Kind: account.Kind, Name: number}

	if holder, isTaken := f.ids[id]; isTaken && holder != account {
		return fmt.Errorf("%s gets the number %s first: choose another for %s", holder, number, account)
	}

	f.ids[id] = account

	return nil
}

// stageHome adds the home directory of a new user to f.owners.
func (f *forecast) stageHome(account handler.Claim, home string) {
	home = cmp.Or(home, "/home/"+account.Name)

	_, userErr := accounts.Users().ID(f.files, account.Name)
	if _, err := f.owners.Stat(home); host.IsMissing(err) && userErr != nil && account.Kind == tools.User {
		f.stage(drift.Effect{Path: home}, account.Name, true)
	}
}

// stage adds a symlink or a directory to f.owners.
func (f *forecast) stage(e drift.Effect, owner string, isDirectory bool) {
	if e.Link != "" {
		f.owners.Stage(e.Path, host.Fingerprint{Mode: fs.ModeSymlink, Link: []byte(e.Link)}, nil)
	}

	if !isDirectory || e.Absent {
		return
	}

	dir := f.owners.Resolve(e.Path, host.Follow)
	state := f.owners.Mkdir(dir)

	if e.Mode != nil {
		state.Mode = fs.ModeDir | *e.Mode
	}

	if e.UID != nil {
		state.UID = *e.UID
	} else if owner != "" {
		state.UID = -2 - slices.Index(f.accounts, handler.Claim{Kind: tools.User, Name: owner}) // see host.Draft
	}

	f.owners.Stage(dir, state, nil)
}

// validate runs the validate command on new content. Its verdict is only a warning if an earlier step may change it.
func (f *forecast) validate(ctx context.Context, h handler.Handler, c handler.Call, e drift.Effect) error {
	if e.Validator == "" || e.Absent || e.Content == nil {
		return nil
	}

	if current, err := f.files.Read(e.Path, revert.MaxShared); err == nil && bytes.Equal(current, e.Content) {
		return nil
	}

	err := c.Validate(ctx, h, e.Validator, e.Path, e.Content)
	if err == nil || (f.isOpen && errors.Is(err, fs.ErrNotExist)) { // a new package brings the program
		return nil
	}

	mayNeed := func(written string) bool {
		return strings.Contains(err.Error()+e.Validator, path.Base(written)) || bytes.Contains(e.Content, []byte(path.Dir(written)+"/"))
	}

	if f.isOpen || slices.ContainsFunc(f.written, mayNeed) || errors.Is(err, fs.ErrPermission) || host.IsReadOnly(err) {
		c.Note(fmt.Sprintf("%s may be refused, which only the real run can tell: %s", e.Path, report.OneLine(err)))
		return nil
	}

	return fmt.Errorf("write %s: %w", e.Path, err)
}

// tryRemoval asks the package manager whether the packages of a resource can go, with those of the steps so far.
func (f *forecast) tryRemoval(ctx context.Context, h handler.Handler, c handler.Call, r handler.Resource) error {
	var labels []string

	for _, o := range r.Objects {
		if o.ID.Kind == handler.KindPackage && o.Absent {
			f.removed = append(f.removed, o.Params)
			labels = append(labels, o.ID.String())
		}
	}

	previewer, ok := h.(handler.PrunePreviewer)
	if !ok || labels == nil || f.packagesUnknown {
		return nil
	}

	if _, err := previewer.PreviewPrune(ctx, c.Request, f.removed); err != nil {
		return fmt.Errorf("remove %s: %w", handler.Listed(labels), err)
	}

	return nil
}

// accountsOf returns the users and groups that a resource creates.
func accountsOf(r handler.Resource) (created []handler.Claim) {
	for _, o := range r.Objects {
		if (o.ID.Kind == tools.User || o.ID.Kind == tools.Group) && !o.Absent {
			created = append(created, o.ID, handler.Claim{Kind: tools.Group, Name: o.ID.Name})
		}
	}

	return created
}

// providesAccounts reports whether the owner and the groups of a resource exist, or will by then. earlier are the
// accounts of the resources above it.
func (f *forecast) providesAccounts(params map[string]string, earlier []handler.Claim) bool {
	provides := func(source accounts.Source, name string) bool {
		_, err := source.ID(f.files, cmp.Or(name, "0"))
		claim := handler.Claim{Kind: handler.Kind(source.String()), Name: name}

		return err == nil || slices.Contains(earlier, claim) || slices.Contains(f.accounts, claim)
	}

	for _, group := range handler.List(params["groups"]) {
		if !provides(accounts.Groups(), group) {
			return false
		}
	}

	return provides(accounts.Users(), params["owner"]) && provides(accounts.Groups(), params["group"])
}
