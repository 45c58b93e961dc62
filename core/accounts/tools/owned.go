package tools

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// searchTimeout bounds the search for the files of an account. On a busy host, even a minimal system takes a minute.
const searchTimeout = 3 * time.Minute

// FindOwned searches the host for files that belong to the account's ID. It returns the reason why the ID must not be
// reused, such as the first file found, or "" if no file has that ID.
func (r *Reversal) FindOwned(ctx context.Context, run command.Runner) string {
	const withoutVolatile = "find . ( -path ./proc -o -path ./sys -o -path ./dev -o -path ./run ) -prune -o"

	defer wait.Announce(ctx, "look for files of "+r.String())()

	argv := append(strings.Fields(withoutVolatile), "-"+r.Kind, r.Now[r.idKey()], "-print", "-quit") // "." is the root
	out, err := run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: searchTimeout})

	switch {
	case len(out) > 0:
		return fmt.Sprintf("it owns %q", path.Join("/", strings.TrimSpace(string(out))))
	case err != nil:
		return fmt.Sprintf("it may own files that the search did not reach (%v)", err)
	default:
		return ""
	}
}

// Users returns the users who belong to the group that r reverts, as members or by their primary
// group. It returns nil if r reverts a user.
func (r *Reversal) Users(files accounts.Files) ([]string, error) {
	if r.Kind != Group {
		return nil, nil
	}

	names := r.Now.members()

	users, err := readTable(files, passwdFile)
	for _, user := range users {
		if user[3] == r.Now[gidKey] && !accounts.IsComment(user[0]) {
			names = append(names, user[0])
		}
	}

	return names, err
}
