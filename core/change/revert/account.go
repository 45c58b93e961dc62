package revert

import (
	"context"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
)

func (d *decider) decideAccount() error {
	r, err := tools.Reverse(d.files, d.Record.Account)
	d.Account = &r

	if err != nil {
		d.decline(Keep, err.Error())
		return nil
	}

	switch isChanged := len(r.Overwrites) > 0; {
	case d.mode == Prune:
		d.withholdAccess()
	case isChanged && d.mode == KeepLater:
		r.Keep(r.Overwrites...)
		d.Reason = changedSince + " (" + strings.Join(r.Overwrites, ", ") + ")"
	default:
		d.Overwrites = isChanged
	}

	switch {
	case len(r.Commands()) == 0 && d.Reason != "":
		d.Verb = Keep
	case len(r.Commands()) == 0:
	case r.Want.Exists():
		d.Verb = Restore
		d.Partial = d.Reason != ""
	default:
		return d.decideRemoval()
	}

	return nil
}

// withholdAccess keeps the undo of a change to a user from granting any access. If a field's earlier value would give
// the user more access, the field keeps its current value. A removed user is not created again.
func (d *decider) withholdAccess() {
	r := d.Account

	switch {
	case r.Kind != tools.User, !r.Want.Exists():
	case !r.Now.Exists():
		r.Want = r.Now
		d.Reason = "a removed user is not created again"
	default:
		for _, field := range r.Grants() {
			r.Keep(field)
			d.Only = append(d.Only, field+" of "+r.String())
			d.Reason = handler.WouldGrant
		}
	}
}

func (d *decider) decideRemoval() error {
	r := d.Account
	d.Verb = Remove

	switch users, err := r.Users(d.files); {
	case err != nil, !d.mode.keepsLater():
		return err
	case len(users) > 0:
		d.decline(Keep, "it has members: "+handler.Listed(users))
	case !d.hasReservedHome():
		d.Reason = "only if it owns no other files"
		d.mustOwnNothing = true
	case d.mode == Prune: // an undo has a separate action for the home directory
		d.Only = []string{"/home/" + r.Name}
		d.Reason = "the files of the removed user still have UID " + r.Now.UID()
	}

	return nil
}

// hasReservedHome reports whether the user owns /home/NAME. Keel never gives a new user the UID of
// a directory in /home, so this user can be deleted without a later user inheriting the files.
func (d *decider) hasReservedHome() bool {
	home, err := d.files.Fingerprint("/home/" + d.Account.Name)

	return err == nil && home.Mode.IsDir() && tools.IsPerson(home.UID) && strconv.Itoa(home.UID) == d.Account.Now.UID()
}

// SearchFiles completes a decision to remove an account, by searching the host for files that the account owns. If
// there are any, the account is only locked, because the next new account would get its ID and so own those files.
//
// The search reads the real host, so call SearchFiles after the files that are to be removed are gone.
func (d *Decision) SearchFiles(ctx context.Context, run command.Runner) {
	if !d.mustOwnNothing {
		return
	}

	d.Reason = d.Account.FindOwned(ctx, run)
	if d.Reason != "" {
		d.OnlyLock(d.Reason)
	}
}

// OnlyLock turns a decision to remove an account into a decision to lock it. The account remains, but a user loses all
// group memberships and can no longer log in with a password.
func (d *Decision) OnlyLock(reason string) {
	d.Account.Lock()
	d.Partial = true
	d.Only = nil
	d.Reason = reason

	if d.Account.Kind == tools.User {
		d.Reason += ", so it is only locked"
	}
}
