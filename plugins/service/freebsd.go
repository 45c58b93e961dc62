package service

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// freebsd uses service(8), which reads and writes rc.conf like rc does.
type freebsd struct{}

func (f freebsd) observe(ctx context.Context, req handler.Request, want desired) fields {
	name := strings.TrimSuffix(want.unit, ".service")
	scripts := []string{"/etc/rc.d/" + name, "/usr/local/etc/rc.d/" + name}
	for i, script := range scripts {
		_, err := req.Files.Stat(script)
		if err == nil {
			break
		}
		if !host.IsMissing(err) {
			return want.all(drift.UnknownFrom(err))
		}

		if i == len(scripts)-1 {
			return want.missing(noScript(name, "/etc/rc.d and /usr/local/etc/rc.d"))
		}
	}

	found := fields{masked: unmaskable()}
	if _, declared := want.settings[enabled]; declared {
		found[enabled] = f.enabled(ctx, req, scripts)
	}
	if _, declared := want.settings[active]; declared {
		found[active] = f.active(ctx, req, name)
	}

	return found
}

func (freebsd) enabled(ctx context.Context, req handler.Request, scripts []string) drift.Field {
	out, err := req.Query.Run(ctx, command.Cmd{Argv: []string{"service", "-e"}, Query: true})
	if err == nil && len(out) == 0 {
		err = errors.New("service -e returned an empty list, which is not plausible")
	}
	if err != nil {
		return drift.Field{Value: drift.UnknownFrom(err)}
	}

	isEnabled := slices.ContainsFunc(strings.Fields(string(out)), func(script string) bool {
		return slices.Contains(scripts, path.Clean(script))
	})

	return drift.Field{Value: isEnabled}
}

// active queries one service, because FreeBSD cannot list the running ones.
func (freebsd) active(ctx context.Context, req handler.Request, name string) drift.Field {
	out, err := req.Query.Run(ctx, command.Cmd{Argv: []string{"service", name, "onestatus"}, Query: true, Live: true})
	_, exited := errors.AsType[*command.ExitError](err)
	entryErr, cannotEnter := errors.AsType[*command.EntryError](err)

	switch {
	case err == nil:
		return drift.Field{Value: true}
	case cannotEnter:
		return drift.Field{Value: drift.Skip{Reason: entryErr.Error()}}
	case exited && strings.Contains(string(out), " is not running"):
		return drift.Field{Value: false}
	}

	return drift.Field{Value: drift.UnknownFrom(err)}
}

func (freebsd) set(ctx context.Context, c handler.Call, want desired, setting string, _ fields) error {
	name := strings.TrimSuffix(want.unit, ".service")
	to := want.settings[setting]
	switch {
	case setting == active && to:
		return live(ctx, c, "service", name, "onestart")
	case setting == active:
		return live(ctx, c, "service", name, "onestop")
	}

	verb := "disable"
	if to {
		verb = "enable"
	}

	_, err := c.Run.Run(ctx, command.Cmd{Argv: []string{"service", name, verb}})
	return err
}
