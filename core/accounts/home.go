package accounts

import (
	"path"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// InHome splits a path that begins in a user's home directory. For "~deploy/.ssh", it returns "deploy" and ".ssh". The
// result ok is false for any other form of path.
func InHome(name string) (user, rest string, ok bool) {
	user, rest, ok = strings.Cut(strings.TrimPrefix(name, "~"), "/")
	return user, rest, ok && user != "" && name[0] == '~'
}

// Home returns the home directory of a user. For a user who does not exist yet, it returns the directory that useradd
// would choose. If the files argument is nil, it returns the usual directory: /home/USER, or /root. It also returns
// that directory with any error.
func Home(files *host.View, user string) (home string, err error) {
	home = path.Join("/home", user)
	if user == "root" {
		home = "/root"
	}
	if files == nil {
		return home, nil
	}

	users, err := Users().Load(files)
	if err != nil && !host.IsMissing(err) {
		return home, err
	}

	for entry := range users.Entries() {
		if entry[0] == user && len(entry) > 5 {
			return path.Clean("/" + entry[5]), nil
		}
	}

	defaults, err := files.Read("/etc/default/useradd", maxAccounts)
	for line := range strings.Lines(string(defaults)) {
		if dir, ok := strings.CutPrefix(strings.TrimSpace(line), "HOME="); ok && path.IsAbs(dir) {
			home = path.Join(dir, user)
		}
	}

	if host.IsMissing(err) {
		err = nil
	}

	return home, err
}
