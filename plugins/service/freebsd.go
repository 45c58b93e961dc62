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
	"github.com/tlspu/keel/core/service/rcd"
)

// freebsd is the manager for FreeBSD's rc. It uses service(8), which reads and writes rc.conf in the same way as rc.
type freebsd struct{}

func (f freebsd) observe(ctx context.Context, req handler.Request, want desired) fields {
	name := rcd.Name(want.unit)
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

// active returns the observed field "active". It queries each service separately, because FreeBSD cannot list all
// running services.
func (freebsd) active(ctx context.Context, req handler.Request, name string) drift.Field {
	state, err := rcd.Client{Run: req.Query}.State(ctx, name)
	entryErr, cannotEnter := errors.AsType[*command.EntryError](err)

	switch {
	case cannotEnter:
		return drift.Field{Value: drift.Skip{Reason: entryErr.Error()}}
	case err != nil:
		return drift.Field{Value: drift.UnknownFrom(err)}
	case state.AutoRestarting():
		return drift.Field{Value: crashLooping}
	case state.SubState == rcd.NoStatus:
		return drift.Field{Value: drift.UnknownFrom(errors.New("the service's script has no status command: omit active"))}
	default:
		return drift.Field{Value: !state.Stopped()}
	}
}

func (freebsd) set(ctx context.Context, c handler.Call, want desired, setting string, now fields) error {
	name := rcd.Name(want.unit)
	to := want.settings[setting]

	forth := rcd.Command(verbFor(setting, to), name)
	back := rcd.Command(verbFor(setting, !to), name)
	stops := setting == active && !to

	if err := c.RecordCommand(ctx, handler.Command{Do: forth, Undo: back, AfterFiles: stops}); err != nil {
		return err
	}

	switch {
	case setting == active && to:
		return startService(ctx, c, name, now[active].Value == crashLooping)
	case setting == active:
		return rcd.Client{Run: c.Run}.Do(ctx, "stop", name)
	}

	_, err := c.Run.Run(ctx, command.Cmd{Argv: forth})
	return err
}

// startService starts a service, and waits to see whether it stays up. If the service is crash-looping, startService
// only waits, because daemon(8) is already restarting it.
func startService(ctx context.Context, c handler.Call, name string, looping bool) error {
	client := rcd.Client{Run: c.Run, Timeout: unitTimeout}

	if !looping {
		if err := client.Do(ctx, "start", name); err != nil {
			return err
		}
	}

	state, err := client.State(ctx, name)
	if err != nil {
		return err
	}

	return c.Verifier.Await(ctx, client, c.Verifier.Track(name, state))
}
