package access

import (
	"cmp"
	"slices"

	"github.com/tlspu/keel/core/accounts"
)

// The programs through which a user becomes root.
const (
	SudoProgram = "/usr/bin/sudo"

	// On FreeBSD.
	suProgram        = "/usr/bin/su"
	localSudoProgram = "/usr/local/bin/sudo"
	localDoasProgram = "/usr/local/bin/doas"
)

// ProgramOf returns the path of the program in package pkg that administrators may need to log in
// or become root, such as /usr/bin/sudo for "sudo". It returns "" if pkg is not known to contain
// such a program.
func ProgramOf(files accounts.Files, pkg string) string {
	switch {
	case pkg == "":
		return ""
	case accounts.UsesPW(files):
		return map[string]string{
			"sudo":        localSudoProgram,
			"doas":        localDoasProgram,
			"opendoas":    localDoasProgram,
			"bash":        "/usr/local/bin/bash",
			"zsh":         "/usr/local/bin/zsh",
			"fish":        "/usr/local/bin/fish",
			"FreeBSD-ssh": SSHDProgram,
		}[pkg]
	}

	return map[string]string{
		"sudo":           SudoProgram,
		"openssh":        SSHDProgram,
		"openssh-server": SSHDProgram,
		"openssh-client": SSHDProgram, // Debian's server depends on it
	}[pkg]
}

// readRootRules returns the rules of each program that runs commands as root.
func (p LoginPolicy) readRootRules(files Files) (map[string]accounts.Sudoers, error) {
	sudo, sudoErr := accounts.LoadSudoers(sudoFiles{files})
	if !p.isFreeBSD {
		return map[string]accounts.Sudoers{SudoProgram: sudo}, sudoErr
	}

	doas, doasErr := accounts.LoadDoas(sudoFiles{files}, "/usr/local/etc/doas.conf")

	return map[string]accounts.Sudoers{localSudoProgram: sudo, localDoasProgram: doas}, cmp.Or(sudoErr, doasErr)
}

// lacks reports whether a program that a login needs, such as sudo or a shell, is unavailable
// because the planned change removes it. On a FreeBSD host with sshd, a program that was never
// installed counts too, because FreeBSD ships without sudo and bash.
func (p LoginPolicy) lacks(program string) bool {
	works, isKnown := p.programs[program]

	return p.lost[program] || (p.isFreeBSD && p.programs[SSHDProgram] && isKnown && !works)
}

// becomesRoot reports whether an account that has logged in can possibly act as root, and whether it certainly can.
func (p LoginPolicy) becomesRoot(a Account) (possibly, certainly bool) {
	if a.UID == 0 || p.maySu(a) {
		return true, true
	}

	for program, rules := range p.rootRules {
		if p.lacks(program) {
			continue
		}

		allowed, needsPassword := rules.Allows(a.Name, a.AllGroups(), p.Name)

		possibly = possibly || rules.MayAllow(a.Name, a.AllGroups())
		certainly = certainly || (allowed && (a.Usable || !needsPassword))
	}

	return possibly, certainly
}

func (p LoginPolicy) mayBecomeRoot(a Account) bool {
	possibly, certainly := p.becomesRoot(a)
	return possibly || certainly
}

// maySu reports whether an account can become root with su on FreeBSD. It follows the default /etc/pam.d/su, which
// requires membership of the group wheel. It also requires root's password, unless that password is empty.
func (p LoginPolicy) maySu(a Account) bool {
	root := p.Accounts["root"]

	hasShell := accounts.IsShell(root.Shell) && !p.lacks(root.Shell)
	isOpen := (root.Usable || root.Empty) && !root.Expired(p.now) && hasShell

	return p.isFreeBSD && isOpen && !p.lacks(suProgram) && slices.Contains(a.AllGroups(), "wheel")
}

// NeedsSudo reports whether an administrator has no other way to become root than sudo. It also returns the path of
// sudo on this host.
func (p LoginPolicy) NeedsSudo(a Account) (program string, needed bool) {
	if !p.isFreeBSD {
		return SudoProgram, a.UID != 0
	}

	p.lost = map[string]bool{localSudoProgram: true}
	_, hasOtherWay := p.becomesRoot(a)

	return localSudoProgram, !hasOtherWay
}
