package accounts

import (
	"path"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// InHome returns the user and the rest of a path such as "~deploy/.ssh", which begins in
// the home directory of that user. ok is false for any other path.
func InHome(name string) (user, rest string, ok bool) {
	user, rest, ok = strings.Cut(strings.TrimPrefix(name, "~"), "/")
	return user, rest, ok && user != "" && name[0] == '~'
}

// Home returns the home directory of a user. One that does not exist yet gets what
// useradd would choose. Without files, or with an error, it is the usual directory.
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
