package access

import (
	"maps"
	"slices"
	"time"

	"github.com/tlspu/keel/core/host"
)

// A LockoutError says why no administrator could log in after a change.
type LockoutError struct{ Reason string }

func (e *LockoutError) Error() string { return e.Reason }

// adminLevel returns the access over SSH that an account needs to administer the host. That is usually Admin. On a
// Linux host where no account has that level but root has a password, Login is enough, because any user can run su.
func (p LoginPolicy) adminLevel() Level {
	if !p.isFreeBSD && p.best() == Login && p.Accounts["root"].Usable {
		return Login
	}

	return Admin
}

// Administrators returns the accounts that certainly or possibly can log in and become root, sorted by name.
func (p LoginPolicy) Administrators() (all []Account) {
	needed := p.adminLevel()

	for _, name := range slices.Sorted(maps.Keys(p.Accounts)) {
		if a := p.Accounts[name]; max(p.Level(a), p.possibleLevel(a)) >= needed {
			all = append(all, a)
		}
	}

	return all
}

// CheckTransition checks that a change does not lock the administrators out. p says who can log in
// before the change, and after says who can afterwards. It returns a *LockoutError if an
// administrator loses access and no other administrator is certain to remain.
func (p LoginPolicy) CheckTransition(after LoginPolicy) error {
	after.lost = map[string]bool{}
	for name, works := range after.programs {
		after.lost[name] = p.programs[name] && !works
	}

	if p.sshd.ListensRemotely() && !after.sshd.ListensRemotely() && len(p.Administrators()) > 0 {
		return &LockoutError{"no administrator could log in, because sshd would listen only on loopback"}
	}

	needed := p.adminLevel()
	if after.best() >= needed {
		return nil
	}

	for _, before := range p.Administrators() {
		now, exists := after.Accounts[before.Name]
		if exists && p.Level(before) == Admin && after.Level(now) == Login {
			return &LockoutError{before.Name + " is the last administrator who can log in over SSH, and could no longer become root: " +
				"check the groups, the rules of sudo and the password, or declare another administrator first"}
		}

		if !exists || p.Level(before) >= needed || after.possibleLevel(now) < needed {
			return &LockoutError{before.Name +
				" is the last administrator who can log in over SSH, and would lose that access: " +
				"declare another administrator first"}
		}
	}

	return nil
}

// CheckFiles is like CheckTransition, but reads the later state of the host from the given files.
func (p LoginPolicy) CheckFiles(files Files) error {
	after, err := Read(Source{Files: files, OnlyLogins: true, Now: p.now})

	switch {
	case err == nil:
		return p.CheckTransition(after)
	case len(p.Administrators()) > 0:
		return &LockoutError{"after this change, Keel could not check whether an administrator can log in: " + err.Error()}
	default:
		return nil
	}
}

// ReadAdministrators is like Read, but may omit the keys of the accounts that cannot become root, on which no lockout
// depends. They matter only where su is the way to root.
func ReadAdministrators(files Files, now time.Time) (LoginPolicy, error) {
	p, err := Read(Source{Files: files, OnlyLogins: true, Now: now, onlyKeysToRoot: true})
	if err == nil && p.Accounts["root"].Usable && p.best() != Admin {
		return Read(Source{Files: files, OnlyLogins: true, Now: now})
	}

	return p, err
}

// CheckStep returns an error if a step from one state of the host's files to the next would lock the administrators
// out. If the earlier state is unreadable, CheckStep accepts the step, because that may be what repairs the host.
func CheckStep(before, after Files, now time.Time) error {
	p, err := ReadAdministrators(before, now)
	if err != nil {
		return nil
	}

	if later, err := ReadAdministrators(after, now); err == nil && p.CheckTransition(later) == nil {
		return nil
	}

	return p.CheckFiles(after) // which knows whether a former administrator can still log in
}

// CheckDraft is CheckStep for a draft, which holds planned changes to the host's files.
func CheckDraft(view *host.View, draft *host.Draft, now time.Time) error {
	return CheckStep(host.NewDraft(view), draft, now)
}
