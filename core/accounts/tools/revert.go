package tools

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// A Reversal is the plan for undoing one change to a user or group: the account's current state and the state to
// restore.
type Reversal struct {
	Account
	Now  State
	Want State
	// Overwrites names the fields that someone has changed since, and whose new values the reversal would overwrite.
	Overwrites []string

	usesPW bool
	lock   string // see lockOf
}

// Reverse plans how to undo a change to an account. Fields that the change did not touch keep their current values.
// Reverse fails if the account has been removed since, or if its name or number now belongs to another account.
func Reverse(files accounts.Files, change *host.AccountState) (r Reversal, err error) {
	r.Account = AccountOf(change)
	r.usesPW = accounts.UsesPW(files)
	r.lock = lockOf(files)

	before := State(change.Before)
	after := State(change.After)

	r.Now, err = r.Read(files)
	if err != nil {
		return r, err
	}

	r.Want = maps.Clone(r.Now)
	known := cmp.Or(before[r.idKey()], after[r.idKey()])

	switch {
	case maps.Equal(before, after), !before.Exists() && !r.Now.Exists():
		return r, nil
	case r.Now.Exists() && r.Now[r.idKey()] != known && known != unknownID:
		return r, fmt.Errorf("the name now belongs to another %s, with the ID %s", r.Kind, r.Now[r.idKey()])
	case !before.Exists():
		r.planRemoval(before, after, change.Predicted)
		return r, nil
	case !after.Exists():
		r.planCreation(before)
	case !r.Now.Exists():
		return r, fmt.Errorf("the %s was removed after the change", r.Kind)
	default:
		r.planFields(before, after)
	}

	return r, r.fitToOthers(files)
}

func (r *Reversal) idKey() string {
	if r.Kind == Group {
		return gidKey
	}

	return uidKey
}

func (r *Reversal) planRemoval(before, after State, predicted bool) {
	r.Want = before

	for _, key := range r.Now.differences(after) {
		isMembership := strings.HasPrefix(key, memberPrefix)
		isWithdrawn := (isMembership || key == passwordKey) && strings.Trim(r.Now[key], "!*") == ""
		isChosen := predicted && !isMembership && key != passwordKey && key != "comment"

		if !isWithdrawn && !isChosen && key != changedKey {
			r.Overwrites = append(r.Overwrites, key)
		}
	}
}

func (r *Reversal) planCreation(before State) {
	r.Want = maps.Clone(before)
	if !r.Now.Exists() {
		return
	}

	// An interrupted reversal may have created the account without setting its password or its password ages. Those
	// fields are not someone else's changes, unless the account has a different password by now.
	hasOtherPassword := r.Now[passwordKey] != r.lock && r.Now[passwordKey] != before[passwordKey]

	for _, key := range r.Now.differences(before) {
		if hasOtherPassword || !slices.Contains(shadowKeys(), key) {
			r.Overwrites = append(r.Overwrites, key)
		}
	}
}

func (r *Reversal) planFields(before, after State) {
	for _, key := range before.differences(after) {
		changedSince := r.Now[key] != after[key] && r.Now[key] != before[key]
		if changedSince && key != changedKey {
			r.Overwrites = append(r.Overwrites, key)
		}

		r.Want.set(key, before[key])
	}
}

// fitToOthers checks that the account's earlier state (r.Want) can still be restored, given the
// host's current users and groups. It fails if another account has taken the UID or GID, and drops
// memberships whose user or group is gone.
func (r *Reversal) fitToOthers(files accounts.Files) error {
	peers, err := readTable(files, r.files(files)[0])
	if err != nil {
		return err
	}

	for _, peer := range peers {
		if !r.Now.Exists() && peer[2] == r.Want[r.idKey()] {
			return fmt.Errorf("the account's number %s belongs to %s %s now", peer[2], r.Kind, peer[0])
		}
	}

	file := groupFile
	if r.Kind == Group {
		file = passwdFile
	}

	partners, err := readTable(files, file)
	for _, name := range r.Want.members() {
		if partners.row(name) == nil {
			delete(r.Want, memberPrefix+name)
		}
	}

	for _, group := range partners {
		isTaken := r.Now[ownGroupKey] == "" && group[2] == r.Want[ownGroupKey]
		if isTaken && r.Want[ownGroupKey] != "" {
			return fmt.Errorf("the number %s of the user's group belongs to group %s now", group[2], group[0])
		}
	}

	return err
}

// Keep tells the undo to leave the named account fields, such as "shell", at their current values.
// If the undo was going to delete the account, it now leaves the whole account unchanged.
func (r *Reversal) Keep(fields ...string) {
	if !r.Want.Exists() && len(fields) > 0 {
		r.Want = r.Now
		return
	}

	for _, key := range fields {
		r.Want.set(key, r.Now[key])
	}
}

// Lock changes the plan so that the account is disabled instead of removed. The account loses its memberships, and a
// user's password is locked.
func (r *Reversal) Lock() {
	r.Want = maps.Clone(r.Now)
	maps.DeleteFunc(r.Want, func(key, _ string) bool { return strings.HasPrefix(key, memberPrefix) })

	if r.Kind == User && !r.Now.IsLocked() {
		r.Want[passwordKey] = r.lock + r.Now[passwordKey]
	}
}

// Grants returns the account fields in which the undo could give a user more access: by restoring
// an unlocked password, a login shell, or a primary group other than the user's personal one.
func (r *Reversal) Grants() []string {
	grants := map[string]bool{
		gidKey:      r.Want[gidKey] != r.Now[ownGroupKey],
		passwordKey: !r.Want.IsLocked(),
		"shell":     accounts.IsShell(r.Want["shell"]) && !accounts.IsShell(r.Now["shell"]),
	}

	return slices.DeleteFunc(r.Now.differences(r.Want), func(key string) bool { return !grants[key] })
}

// Commands returns the commands, such as usermod, that change the account from its current state to the state to
// restore. Run them with a Native runner. A password hash never appears in their arguments.
func (r *Reversal) Commands() []command.Cmd {
	switch {
	case maps.Equal(r.Now, r.Want):
		return nil
	case r.Kind == Group:
		return r.groupCommands()
	case !r.Want.Exists():
		return r.removeUser()
	case !r.Now.Exists():
		return slices.Concat(r.ownGroup(), r.userCommand(r.useradd()...), r.shadowCommands())
	case r.onlyLocksPassword():
		return r.userCommand("usermod", "-L")
	default:
		return slices.Concat(r.userCommand("usermod"), r.shadowCommands())
	}
}

// onlyLocksPassword reports whether locking the password is the only change to shadow or master.passwd.
func (r *Reversal) onlyLocksPassword() bool {
	differs := func(key string) bool { return key != passwordKey && r.Now[key] != r.Want[key] }

	return !r.Now.IsLocked() && r.Want[passwordKey] == r.lock+r.Now[passwordKey] && !slices.ContainsFunc(shadowKeys(), differs)
}

func tool(name string, argv ...string) command.Cmd {
	return command.Cmd{Argv: slices.Concat(argv, []string{"--", name}), Finish: true}
}

func (r *Reversal) groupCommands() (all []command.Cmd) {
	if !r.Want.Exists() {
		return []command.Cmd{tool(r.Name, "groupdel")}
	}

	if !r.Now.Exists() {
		all = append(all, tool(r.Name, "groupadd", "-g", r.Want[gidKey]))
	}

	switch members := strings.Join(r.Want.members(), ","); {
	case slices.Equal(r.Now.members(), r.Want.members()):
		return all
	case r.usesPW:
		return append(all, pw("groupmod", r.Name, "-M", members))
	default:
		return append(all, tool(r.Name, "gpasswd", "-M", members))
	}
}

// removeUser returns the commands that delete the user. They remove the memberships first, so that the user loses them
// even if userdel fails, as it does while the user has a process.
func (r *Reversal) removeUser() (all []command.Cmd) {
	if len(r.Now.members()) > 0 {
		all = append(all, tool(r.Name, "usermod", "-G", ""))
	}

	return slices.Concat(all, []command.Cmd{tool(r.Name, "userdel")}, r.ownGroup())
}

// ownGroup returns the groupadd command that recreates the user's personal group, such as group
// alice for user alice. It returns nil if the user had no such group.
func (r *Reversal) ownGroup() []command.Cmd {
	if r.Want[ownGroupKey] == "" {
		return nil
	}

	return []command.Cmd{tool(r.Name, "groupadd", "-f", "-g", r.Want[ownGroupKey])}
}

func (r *Reversal) useradd() []string {
	if uid, err := accounts.Number(r.Want[uidKey]); err == nil && uid < firstPerson {
		return []string{"useradd", "-M", "-r"}
	}

	return []string{"useradd", "-M"}
}

// userCommand completes a useradd or usermod command with an option for each field that differs. It returns nil for a
// usermod with nothing to change.
func (r *Reversal) userCommand(argv ...string) []command.Cmd {
	keys := usermodKeys()

	for _, option := range slices.Sorted(maps.Keys(keys)) {
		if key := keys[option]; r.Now[key] != r.Want[key] {
			argv = append(argv, option, r.Want[key])
		}
	}

	if !slices.Equal(r.Now.members(), r.Want.members()) {
		argv = append(argv, "-G", strings.Join(r.Want.members(), ","))
	}

	if len(argv) == 1 {
		return nil
	}

	return []command.Cmd{tool(r.Name, argv...)}
}

func (r *Reversal) shadowCommands() (all []command.Cmd) {
	keys := shadowKeys()
	if !slices.ContainsFunc(keys, func(key string) bool { return r.Now[key] != r.Want[key] }) {
		return nil
	}

	if r.usesPW {
		options := []string{"-L", r.Want[classKey], "-p", cmp.Or(r.Want[deadlineKey], "0"), "-e", cmp.Or(r.Want[endKey], "0")}

		return []command.Cmd{withPassword(pw("usermod", r.Name, options...), r.Want[passwordKey])}
	}

	if r.Now[passwordKey] != r.Want[passwordKey] {
		line := r.Name + ":" + r.Want[passwordKey] + "\n"
		all = append(all, command.Cmd{Argv: []string{"chpasswd", "-e"}, Stdin: []byte(line), Finish: true})
	}

	chage := []string{"chage"}
	for i, option := range []string{"-d", "-m", "-M", "-W", "-I", "-E"} {
		chage = append(chage, option, cmp.Or(r.Want[keys[i+1]], "-1"))
	}

	return append(all, tool(r.Name, chage...))
}

// Combine merges Keel's changes to one account, given oldest first, into a single change with the
// same effect. Edits that others made to the account in between are not included.
func Combine(changes []*host.AccountState) (sum *host.AccountState) {
	for i, next := range changes {
		hasResult := next.Predicted && i+1 < len(changes) && !changes[i+1].Predicted
		if hasResult {
			continue
		}

		if sum == nil {
			sum = &host.AccountState{Kind: next.Kind, Name: next.Name, Before: State{}, After: State{}}
			maps.Copy(sum.Before, next.Before)
			maps.Copy(sum.After, next.Before)
		}

		before := State(sum.Before)
		after := State(sum.After)

		for _, key := range State(next.Before).differences(next.After) {
			if isFirstChange := before.Exists() && before[key] == after[key]; isFirstChange {
				before.set(key, next.Before[key])
			}

			after.set(key, next.After[key])
		}

		sum.Predicted = next.Predicted
	}

	return sum
}
