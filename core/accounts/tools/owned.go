package tools

import (
	"context"
	"fmt"
	"maps"
	"path"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
)

// searchTimeout bounds the search for the files of an account.
const searchTimeout = 20 * time.Second

// FindOwned returns why an ID must not be reused, or "" if no file has it. test is -user or -group.
func FindOwned(ctx context.Context, run command.Runner, test, id string) string {
	const withoutVolatile = "find . ( -path ./proc -o -path ./sys -o -path ./dev -o -path ./run ) -prune -o"

	argv := append(strings.Fields(withoutVolatile), test, id, "-print", "-quit") // it runs in the host's root
	out, err := run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: searchTimeout})

	switch {
	case len(out) > 0:
		return fmt.Sprintf("it owns %q", path.Join("/", strings.TrimSpace(string(out))))
	case err != nil:
		return "it may own files that find did not reach"
	default:
		return ""
	}
}

// KeepOwner keeps an account that still owns files from being removed, because the next new account would get its ID
// and so its files. Only its memberships are removed then. It returns the reason, or "".
func (r *Reversal) KeepOwner(ctx context.Context, run command.Runner) string {
	reason := FindOwned(ctx, run, "-"+r.Kind, r.Now[r.idKey()])

	if reason != "" {
		r.Want = maps.Clone(r.Now)
		maps.DeleteFunc(r.Want, func(key, _ string) bool { return strings.HasPrefix(key, memberPrefix) })
	}

	return reason
}
