package access

import (
	"cmp"
	"io/fs"
	"path"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// FileTrust holds the rules, such as StrictModes, by which sshd checks the owner and mode of an authorized_keys file.
// If a file breaks these rules, sshd ignores it.
type FileTrust struct {
	files       Files
	strictModes bool
	isFreeBSD   bool
	// owners is false for a tree that was copied without its ownership.
	owners bool
}

// NewFileTrust returns the rules that sshd applies to key files on a host with this configuration.
func NewFileTrust(files Files, sshd accounts.SSHDConfig) FileTrust {
	passwd, err := files.Stat("/etc/passwd")

	return FileTrust{
		files:       files,
		strictModes: !strings.EqualFold(cmp.Or(sshd.Values("StrictModes")...), "no"),
		isFreeBSD:   accounts.UsesPW(files),
		owners:      err == nil && passwd.UID == 0,
	}
}

// An UntrustedPath is a file or directory whose owner or mode makes sshd ignore an authorized_keys file, such as a
// world-writable ~/.ssh.
type UntrustedPath struct {
	Path string
	Info host.Info // shows the wrong mode or owner
	Err  error     // is set instead of Info if the path cannot be examined
}

// Distrusts returns the file or directory that makes sshd ignore a key file of the account, or nil if sshd accepts the
// file. The server reads the file with the user's permissions. With StrictModes, it also requires that only the user
// and root can write to the file, and to its directories up to the home directory.
func (t FileTrust) Distrusts(a Account, file string) *UntrustedPath {
	for name := file; name != "/"; name = path.Dir(name) {
		info, err := t.files.Stat(name)
		if err != nil {
			return &UntrustedPath{Path: name, Err: err}
		}

		unsafe := t.strictModes && t.writableByOthers(a, info)
		unreadable := t.owners && !a.mayRead(info)
		if unsafe || unreadable {
			return &UntrustedPath{Path: name, Info: info}
		}

		if name == a.Home {
			return t.unreachable(a)
		}
	}

	return nil
}

// unreachable returns a directory above the home directory that the user certainly cannot enter, or nil.
func (t FileTrust) unreachable(a Account) *UntrustedPath {
	for name := path.Dir(a.Home); name != "/"; name = path.Dir(name) {
		info, err := t.files.Stat(name)

		mayBeInGroup := info.Mode()&0o010 != 0 && info.GID != 0
		if err == nil && t.owners && !a.mayRead(info) && !mayBeInGroup {
			return &UntrustedPath{Path: name, Info: info}
		}
	}

	return nil
}

// writableByOthers reports whether anyone but the user and root can change a file.
func (t FileTrust) writableByOthers(a Account, info host.Info) bool {
	if info.Mode()&0o002 != 0 {
		return true
	}
	if !t.owners {
		return false
	}

	ownGroup := info.GID == a.GID && a.Primary == a.Name // Debian's sshd allows such a group to write
	groupWrites := info.Mode()&0o020 != 0 && (t.isFreeBSD || !ownGroup)
	ownedByOther := info.UID != 0 && info.UID != a.UID

	return groupWrites || ownedByOther
}

// mayRead reports whether the user may be able to read a file, or to search a directory.
func (a Account) mayRead(info host.Info) bool {
	if a.UID == 0 || info.ACL {
		return true
	}

	permission := fs.FileMode(0o4)
	if info.IsDir() {
		permission = 0o1
	}

	switch {
	case info.UID == a.UID:
		permission <<= 6
	case info.GID == a.GID:
		permission <<= 3
	}

	return info.Mode()&permission != 0
}
