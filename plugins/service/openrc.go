package service

import (
	"context"
	"path"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// openrc is the manager for OpenRC. To enable or disable a service, it creates or removes the symlinks in
// /etc/runlevels itself, as rc-update would.
type openrc struct{ running bool }

// levels returns the directories of the runlevels, in boot order. Keel enables a service in the last of them,
// "default".
func levels() []string {
	return []string{"/etc/runlevels/sysinit", "/etc/runlevels/boot", "/etc/runlevels/default"}
}

func (o openrc) observe(ctx context.Context, req handler.Request, want desired) fields {
	name := strings.TrimSuffix(want.unit, ".service")
	_, err := req.Files.Stat("/etc/init.d/" + name)
	switch {
	case host.IsMissing(err):
		return want.missing(noScript(name, "/etc/init.d"))
	case err != nil:
		return want.all(drift.UnknownFrom(err))
	}

	found := fields{enabled: {Value: false}, masked: unmaskable()}
	for _, level := range levels() {
		_, err := req.Files.Lstat(path.Join(level, name))
		switch {
		case err == nil:
			found[enabled] = drift.Field{Value: true}
		case !host.IsMissing(err):
			return want.all(drift.UnknownFrom(err))
		}
	}

	if _, declared := want.settings[active]; declared {
		found[active] = o.active(ctx, req, name)
	}

	return found
}

// active returns the observed field "active". It finds the service in the output of rc-status, which lists all
// services.
func (o openrc) active(ctx context.Context, req handler.Request, name string) drift.Field {
	if !o.running {
		return drift.Field{Value: drift.Skip{Reason: stopped}}
	}

	out, err := req.Query.Run(ctx, command.Cmd{
		Argv:  []string{"rc-status", "--format", "ini", "--servicelist"},
		Query: true,
		Live:  true,
	})
	if err != nil {
		return drift.Field{Value: drift.UnknownFrom(err)}
	}

	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line) // sshd = started
		if len(words) < 3 || words[0] != name {
			continue
		}

		switch state := words[2]; state {
		case "started":
			return drift.Field{Value: true}
		case "stopped":
			return drift.Field{Value: false}
		case "crashed", "failed":
			return drift.Field{Value: false, Display: state}
		default:
			return drift.Field{Value: state}
		}
	}

	return drift.Field{
		Value: drift.Unknown{
			Kind:   drift.Malformed,
			Reason: "rc-status does not list it: see rc-service " + name + " status",
		},
	}
}

func (openrc) set(ctx context.Context, c handler.Call, want desired, setting string, _ fields) error {
	name := strings.TrimSuffix(want.unit, ".service")
	to := want.settings[setting]
	switch {
	case setting == active:
		return setActive(ctx, c, name, to)
	case to:
		defaultLevel := levels()[2]
		_, err := c.Tree.Symlink("/etc/init.d/"+name, path.Join(defaultLevel, name))
		return err
	}

	for _, level := range levels() {
		if _, err := c.Tree.Remove(path.Join(level, name)); err != nil {
			return err
		}
	}

	return nil
}

// setActive starts or stops an OpenRC service.
func setActive(ctx context.Context, c handler.Call, name string, to bool) error {
	forth := []string{"rc-service", "--", name, verbFor(active, to)}
	back := []string{"rc-service", "--", name, verbFor(active, !to)}

	if err := c.RecordCommand(ctx, handler.Command{Do: forth, Undo: back, AfterFiles: !to}); err != nil {
		return err
	}

	_, err := c.Run.Run(ctx, command.Cmd{Argv: forth, Live: true, Timeout: unitTimeout})

	return err
}

// noScript returns the drift.Unknown that tells the user that the named service has no init script
// in directories.
func noScript(name, directories string) drift.Unknown {
	return drift.Unknown{
		Kind:   drift.Absent,
		Reason: "there is no " + name + " in " + directories + ": install its package first, or correct the name",
	}
}

// unmaskable returns the observed field "masked" for an init system that cannot mask services.
func unmaskable() drift.Field {
	return drift.Field{Value: false, Note: "only systemd can mask a unit: set enabled and active to false"}
}
