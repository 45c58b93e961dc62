// Package access decides who can log in to a host over SSH, and whether a change would lock the administrators out.
//
// [Read] builds a [LoginPolicy] from the host's files, either as they are or as a planned change would leave them. The
// policy gives each [Account] a [Level] of access, and compares two states of the host. The packages in core/change,
// the file handler and the appliance backend use it for their lockout checks.
package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// A Level is the access that an account has over SSH: none, an ordinary login, or administrator.
type Level int

// The levels of access, from the lowest to the highest.
const (
	None Level = iota
	Login
	Admin // is root, or may run all commands through sudo; on FreeBSD also through su or doas
)

// An Account holds the properties of a user that decide whether it can log in, such as its shell, groups and SSH
// keys.
type Account struct {
	Name    string
	UID     int
	GID     int
	Home    string
	Shell   string
	Primary string   // name of the primary group
	Groups  []string // names of the supplementary groups
	Keys    []string // the lines of the authorized_keys files that sshd trusts
	accounts.Password
}

// AllGroups returns the supplementary groups and the primary one.
func (a Account) AllGroups() []string { return append(slices.Clone(a.Groups), a.Primary) }

// A LoginPolicy is a snapshot of who can log in to a host and become root: the accounts, sshd's configuration and the
// rules of sudo.
type LoginPolicy struct {
	Name     string // the host name, on which rules of sudo can depend
	Accounts map[string]Account

	sshd      accounts.SSHDConfig
	rootRules map[string]accounts.Sudoers // by the path of their program, such as sudo or doas
	isFreeBSD bool
	now       time.Time
	// programs records whether sshd, sudo and each shell exist and are executable. A root that is only a copy of /etc
	// has none of these programs, so an absent program does not by itself block a login. lost lists the programs that
	// worked in an earlier state and no longer do; those do block it.
	programs map[string]bool
	lost     map[string]bool
	// onlyRoot is set while nologin(5) keeps other users out.
	onlyRoot bool
}

// Level returns the access that an account certainly has, according to the host's files.
func (p LoginPolicy) Level(a Account) Level {
	if !a.Usable && len(a.Keys) == 0 {
		return None // most accounts, for which the rest takes long
	}

	groups := a.AllGroups()
	sshd := p.sshd.ForGroups(groups)

	confined, _ := sshd.Confines(a.Name)
	lacksFactor := !a.Usable && !sshd.AcceptsKeyAlone(a.Name)
	denied := sshd.CheckLogin(a.Name, a.UID, groups) != nil || a.Lapsed(p.now)
	authenticates := p.isEnabled(a) && p.hasCredentials(a) && !lacksFactor

	if !authenticates || confined || denied {
		return None
	}

	if _, certainly := p.becomesRoot(a); certainly {
		return Admin
	}

	return Login
}

// possibleLevel returns the most access over SSH that an account may have. Unlike Level, it assumes that the account
// has access whenever the host's files do not settle the question, as when an AuthorizedKeysCommand supplies keys.
func (p LoginPolicy) possibleLevel(a Account) Level {
	groups := a.AllGroups()
	sshd := p.sshd.ForGroups(groups)
	conditional := sshd.DependsOnConnection(a.Name)

	_, confined := sshd.Confines(a.Name)
	denied := sshd.CheckLogin(a.Name, a.UID, groups) != nil && !conditional

	allKeyFiles, _ := sshd.KeyFiles(a.Name, a.Home, a.UID)
	keysAreUnknown := sshd.HasKeysCommand(a.Name) || (conditional && allKeyFiles == nil)
	mayHaveCredentials := keysAreUnknown || p.hasCredentials(a)

	if !p.isEnabled(a) || !mayHaveCredentials || confined || denied {
		return None
	}

	if possibly, _ := p.becomesRoot(a); possibly {
		return Admin
	}

	return Login
}

// isEnabled reports whether an account could log in if it had credentials. Both sshd and the account's shell must work.
// No nologin file or session limit may exclude the account. The account must be neither expired nor locked.
func (p LoginPolicy) isEnabled(a Account) bool {
	if p.lost[SSHDProgram] || p.lacks(a.Shell) || (p.onlyRoot && a.UID != 0) {
		return false
	}

	if !p.sshd.ForGroups(a.AllGroups()).AllowsSessions(a.Name) {
		return false
	}

	return accounts.IsShell(a.Shell) && p.sshd.CheckAccount(a.Name, a.Password, p.now) == nil
}

// hasCredentials reports whether the account has an SSH key or a password with which it can get a
// shell over SSH.
func (p LoginPolicy) hasCredentials(a Account) bool {
	return p.acceptsPassword(a) || slices.ContainsFunc(a.Keys, p.opensShell)
}

func (p LoginPolicy) acceptsPassword(a Account) bool {
	return a.Usable && p.sshd.ForGroups(a.AllGroups()).AcceptsPassword(a.Name, a.UID)
}

// ShellKeys returns those lines of a user's authorized_keys that let a client on another machine get a shell.
func (p LoginPolicy) ShellKeys(user string) []string {
	return slices.DeleteFunc(slices.Clone(p.Accounts[user].Keys), func(line string) bool { return !p.opensShell(line) })
}

// SSHDArguments returns the options with which the service starts sshd.
func (p LoginPolicy) SSHDArguments() []string { return p.sshd.Arguments() }

// keyFiles returns the files in which sshd certainly looks for the keys of an account, wherever the client connects from.
func (p LoginPolicy) keyFiles(a Account) []string {
	return p.sshd.ForGroups(a.AllGroups()).CertainKeyFiles(a.Name, a.Home, a.UID)
}

var (
	expiryDate   = regexp.MustCompile(`(?i)expiry-time="([0-9]{8})`)
	onlyLoopback = regexp.MustCompile(`(?i)from="(?:(?:127\.[0-9./*]+|::1|localhost),?)+"`)
)

// opensShell reports whether a line of authorized_keys lets a client on another machine get a shell. It returns false
// if the key has a forced command, is restricted to loopback, or has expired.
func (p LoginPolicy) opensShell(line string) bool {
	key, ok := accounts.ParseKey(line)
	if !ok || strings.Contains(strings.ToLower(key.Options), `command="`) || onlyLoopback.MatchString(key.Options) {
		return false
	}

	expiry := expiryDate.FindStringSubmatch(key.Options)
	return expiry == nil || expiry[1] > p.now.Format("20060102")
}

// CheckChange returns an error if giving an account the new state would remove a level of access that no other account
// has. For example, it refuses to remove the keys of the last administrator.
func (p LoginPolicy) CheckChange(after Account) error {
	before, exists := p.Accounts[after.Name]
	if exists && !slices.Equal(p.keyFiles(before), p.keyFiles(after)) {
		after.Keys = nil // with its new groups, sshd reads other files, whose keys are unknown
	}

	lost := None
	if exists && p.Level(after) < p.Level(before) {
		lost = p.Level(before)
	}
	if exists && p.possibleLevel(after) < p.possibleLevel(before) {
		lost = p.possibleLevel(before)
	}

	changed := p.with(after)

	// Accounts with the same home directory lose their keys together.
	if exists && changed.best() < p.best() {
		lost = max(lost, p.best())
	}

	switch {
	case changed.best() >= lost:
		return nil
	case lost > p.possibleLevel(before):
		return fmt.Errorf("%s shares its keys with the last account that can administer this host over SSH: "+
			"give each account a home directory of its own", after.Name)
	case lost == Admin:
		return fmt.Errorf("%s is the last administrator who can log in over SSH, and would lose that access: "+
			"declare another one",
			after.Name)
	case p.sshd.HasKeysCommand(after.Name):
		return nil // the AuthorizedKeysCommand may supply other keys
	}

	return fmt.Errorf("%s is the last user who can log in over SSH, and would lose that access: declare another one",
		after.Name)
}

// with returns a copy of the policy in which the given account replaces the account of the same name. Other accounts
// that share its home directory and key files get its new keys too.
func (p LoginPolicy) with(after Account) LoginPolicy {
	keysChange := !slices.Equal(p.Accounts[after.Name].Keys, after.Keys)
	files := p.keyFiles(after)

	p.Accounts = maps.Clone(p.Accounts)
	p.Accounts[after.Name] = after

	for name, other := range p.Accounts {
		if keysChange && other.Home == after.Home && slices.Equal(p.keyFiles(other), files) {
			other.Keys = after.Keys
			p.Accounts[name] = other
		}
	}

	return p
}

// best returns the highest access over SSH that any account certainly has: none, an ordinary login, or administrator.
func (p LoginPolicy) best() (level Level) {
	for _, account := range p.Accounts {
		level = max(level, p.Level(account))
	}

	return level
}

// RejectsLocked reports whether sshd refuses key logins for an account whose password is locked. The password of a new
// account is always locked.
func (p LoginPolicy) RejectsLocked() bool { return p.sshd.RejectsLocked() }
