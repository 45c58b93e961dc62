// Package access decides whether a change to an account would lock the administrators out.
package access

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
)

// A Level is what an account can do from another machine.
type Level int

// The levels.
const (
	None Level = iota
	Login
	Admin // root, or all commands through sudo
)

// An Account holds what decides whether a user can log in.
type Account struct {
	Name    string
	UID     int
	Shell   string
	Primary string   // group
	Groups  []string // supplementary ones
	Keys    []string // lines of the files that sshd trusts
	accounts.Password
}

// A Host has the accounts of a machine by name, and its policies.
type Host struct {
	Accounts map[string]Account

	sshd    accounts.SSHDConfig
	sudoers accounts.Sudoers
	now     time.Time
}

// Read returns the accounts and policies. keysOf returns the keys that sshd accepts for a user.
func Read(h observe.Host, keysOf map[string][]string) (host Host, err error) {
	host = Host{Accounts: map[string]Account{}, now: h.Now()}

	host.sshd, err = accounts.LoadSSHDConfig(h.Files)
	if err != nil {
		return host, err
	}

	host.sudoers, err = accounts.LoadSudoers(h.Files)
	if err != nil {
		return host, err
	}

	passwords, err := accounts.LoadPasswords(h.Files)
	if err != nil {
		return host, err
	}

	users, err := accounts.Users().Load(h.Files)
	if err != nil {
		return host, err
	}

	groups, err := accounts.Groups().Load(h.Files)
	if err != nil {
		return host, err
	}

	for entry := range users.Entries() {
		if _, seen := host.Accounts[entry[0]]; !seen && len(entry) >= 7 {
			account := newAccount(entry, groups)
			account.Keys = keysOf[account.Name]
			account.Password = passwords[account.Name]

			host.Accounts[account.Name] = account
		}
	}

	return host, nil
}

func newAccount(entry []string, groups accounts.List) Account {
	a := Account{Name: entry[0], UID: -1, Shell: entry[6]}
	if uid, err := strconv.Atoi(entry[2]); err == nil {
		a.UID = uid
	}

	for group := range groups.Entries() {
		if group[2] == entry[3] && a.Primary == "" {
			a.Primary = group[0]
		}
		if slices.Contains(accounts.Members(group), a.Name) {
			a.Groups = append(a.Groups, group[0])
		}
	}

	return a
}

// Level returns what an account can do, as far as the host's files show that it works.
func (h Host) Level(a Account) Level {
	groups := append(slices.Clone(a.Groups), a.Primary)
	if !h.hasCredentials(a) || h.sshd.CheckLogin(a.Name, a.UID, groups) != nil {
		return None
	}

	sudo, needsPassword := h.sudoers.Allows(a.Name, groups)
	sudoWorks := sudo && (a.Usable || !needsPassword)

	if a.UID == 0 || sudoWorks {
		return Admin
	}

	return Login
}

// possibleLevel is like Level, but assumes the best where the files leave a doubt.
func (h Host) possibleLevel(a Account) Level {
	groups := append(slices.Clone(a.Groups), a.Primary)

	denied := h.sshd.CheckLogin(a.Name, a.UID, groups) != nil && !h.sshd.DependsOnConnection(a.Name)
	if !h.hasCredentials(a) || denied {
		return None
	}

	if sudo, _ := h.sudoers.Allows(a.Name, groups); sudo || a.UID == 0 {
		return Admin
	}

	return Login
}

// hasCredentials reports whether an account has a shell, and a key or password that leads to it.
func (h Host) hasCredentials(a Account) bool {
	notShells := []string{"nologin", "false", "true", "sync", "git-shell", "sftp-server"}
	if slices.Contains(notShells, path.Base(a.Shell)) || h.sshd.CheckAccount(a.Name, a.Password, h.now) != nil {
		return false
	}

	hasPassword := a.Usable && h.sshd.AcceptsPassword(a.Name, a.UID)
	return hasPassword || slices.ContainsFunc(a.Keys, h.opensShell)
}

var (
	expiryDate   = regexp.MustCompile(`(?i)expiry-time="([0-9]{8})`)
	onlyLoopback = regexp.MustCompile(`(?i)from="(?:(?:127\.[0-9./*]+|::1|localhost),?)+"`)
)

// opensShell reports whether a line of authorized_keys gives a shell to another machine.
func (h Host) opensShell(line string) bool {
	key, ok := accounts.ParseKey(line)
	if !ok || strings.Contains(strings.ToLower(key.Options), `command="`) || onlyLoopback.MatchString(key.Options) {
		return false
	}

	expiry := expiryDate.FindStringSubmatch(key.Options)
	return expiry == nil || expiry[1] > h.now.Format("20060102")
}

// CheckChange returns an error if replacing an account takes something away that no other account can do.
func (h Host) CheckChange(after Account) error {
	before, exists := h.Accounts[after.Name]

	lost := None
	if exists && h.Level(after) < h.Level(before) {
		lost = h.Level(before)
	}
	if exists && h.possibleLevel(after) < h.possibleLevel(before) {
		lost = h.possibleLevel(before)
	}

	remaining := h.Level(after)
	for name, other := range h.Accounts {
		if name != after.Name {
			remaining = max(remaining, h.Level(other))
		}
	}

	switch {
	case remaining >= lost:
		return nil
	case lost == Admin:
		return fmt.Errorf("%s is the last administrator who can log in over SSH, and would lose that: declare another one",
			after.Name)
	case h.sshd.HasKeysCommand(after.Name):
		return nil // it may supply keys
	}

	return fmt.Errorf("%s is the last user who can log in over SSH, and would lose that: declare another one",
		after.Name)
}

// RejectsLocked reports whether sshd turns away a new account, whose password is locked.
func (h Host) RejectsLocked() bool { return h.sshd.RejectsLocked() }
