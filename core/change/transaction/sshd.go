package transaction

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// serverUnits returns the units that serve SSH on the common distributions.
func serverUnits() []string {
	return []string{"ssh.service", "ssh.socket", "sshd.service", "sshd.socket", "dropbear.service"}
}

// isServerFile reports whether only the server itself can tell what a change to a path does, as for its own keys.
func isServerFile(path string) bool {
	if strings.HasPrefix(path, "/etc/ssh/") || path == "/etc/rc.d/sshd" {
		return true
	}

	return slices.ContainsFunc(serverUnits(), func(unit string) bool { return strings.Contains(path, "/"+unit) })
}

// servers is the state of SSH on a running host. It is zero on any other, and if systemd does not answer.
type servers struct {
	known   bool
	active  []string
	enabled []string
	// invalid is why sshd would not start again, or "".
	invalid string
}

// errRejected marks a lockout that sshd -t has found.
var errRejected = &access.LockoutError{Reason: "sshd rejects its configuration"}

// hasServer reports whether sshd is installed on a running host.
func hasServer(env plugin.Env, tree *host.Tree) bool {
	_, err := tree.Stat(access.SSHDProgram)
	return err == nil && RunsServices(env, &tree.View)
}

func readServers(ctx context.Context, env plugin.Env, tree *host.Tree) (s servers) {
	if !hasServer(env, tree) {
		return s
	}

	if runsRC(env, &tree.View) {
		s = readRCServer(ctx, env.Run)
	} else {
		s = readServerUnits(ctx, env.Run)
	}

	// A dry run cannot create the directory for privilege separation. sshd misses it only after all other checks.
	_, err := access.WithPrivsepDir(env.Run).Run(ctx, command.Cmd{Argv: []string{access.SSHDProgram, "-t"}, Query: true})
	if exit, ok := errors.AsType[*command.ExitError](err); ok && !strings.Contains(exit.Stderr, "privilege separation directory") {
		s.invalid = command.Diagnosed(err, exit.Stderr, "sshd -t").Error()
	}

	return s
}

// isServerConfig reports whether a file is sshd_config or one of its usual drop-ins.
func isServerConfig(file string) bool {
	return file == accounts.SSHDConfigFile || (path.Dir(file) == accounts.SSHDConfigFile+".d" && path.Ext(file) == ".conf")
}

// syntaxError returns what sshd has against a line of a file with that text, or "". Its other objections do not count,
// because it sees the rest of the host as it is.
func syntaxError(ctx context.Context, env plugin.Env, tree *host.Tree, file string, text []byte) (invalid string) {
	if !hasServer(env, tree) {
		return ""
	}

	check := func(ctx context.Context, copied string) error {
		_, err := env.Run.Run(ctx, command.Cmd{Argv: []string{access.SSHDProgram, "-t", "-f", copied}, Query: true})

		exit, rejects := errors.AsType[*command.ExitError](err)
		if !rejects {
			return nil
		}

		lines := strings.Split(strings.TrimSpace(exit.Stderr), "\n")
		if strings.HasPrefix(lines[len(lines)-1], copied) {
			invalid = command.Diagnosed(err, strings.ReplaceAll(exit.Stderr, copied, file), "sshd -t").Error()
		}

		return nil
	}

	_ = tree.Own().Check(ctx, path.Base(file), bytes.NewReader(text), check) // only root can make the copy

	return invalid
}

func readServerUnits(ctx context.Context, run command.Runner) (s servers) {
	units, err := command.Systemd(run).Show(ctx, "ActiveState,SubState,UnitFileState", serverUnits()...)
	s.known = err == nil

	for _, name := range serverUnits() {
		unit, exists := units[name] // an alias is listed under its unit

		isDown := !exists || unit["ActiveState"] == "inactive" || unit["ActiveState"] == "failed"
		if !isDown && !strings.HasPrefix(unit["SubState"], "auto-restart") {
			s.active = append(s.active, name)
		}

		if unit["UnitFileState"] == "enabled" {
			s.enabled = append(s.enabled, name)
		}
	}

	return s
}

// checkBecoming returns an *access.LockoutError if SSH no longer works, or would not after a boot.
func (s servers) checkBecoming(after servers, sensitive bool) error {
	rejects := s.invalid == "" && after.invalid != ""

	switch {
	case len(s.active) == 0:
		return nil
	case rejects && sensitive:
		return errRejected
	case rejects:
		return fmt.Errorf("%w: %s", errRejected, after.invalid)
	case !after.known:
		return nil
	case len(after.active) == 0:
		return &access.LockoutError{Reason: "no administrator could log in without " + s.active[0]}
	case len(s.enabled) > 0 && len(after.enabled) == 0:
		return &access.LockoutError{Reason: "no administrator could log in after a boot without " + s.enabled[0]}
	default:
		return nil
	}
}

// serverOf returns the verb and the unit of a command of systemctl or service(8) if that serves SSH, or "".
func serverOf(argv []string) (verb, unit string) {
	verb, unit = rcd.ParseCommand(argv)

	if len(argv) >= 3 && argv[0] == "systemctl" {
		verb = argv[1]
		unit = argv[len(argv)-1]
	}

	if !slices.Contains(serverUnits(), systemd.FullName(unit)) {
		return "", ""
	}

	return verb, systemd.FullName(unit)
}

func concernServers(commands [][]string) bool {
	return slices.ContainsFunc(commands, func(argv []string) bool {
		_, unit := serverOf(argv)
		return unit != ""
	})
}

// after predicts the state after all commands. A switch from the service to the socket has a gap in between.
func (s servers) after(commands [][]string) servers {
	for _, argv := range commands {
		verb, unit := serverOf(argv)
		if unit == "" {
			continue
		}

		// On Debian, sshd.service is an alias.
		isUnit := func(name string) bool {
			return strings.Replace(name, "sshd", "ssh", 1) == strings.Replace(unit, "sshd", "ssh", 1)
		}

		switch verb {
		case "start":
			s.active = append(slices.Clip(s.active), unit)
		case "enable":
			s.enabled = append(slices.Clip(s.enabled), unit)
		case "stop":
			s.active = slices.DeleteFunc(slices.Clone(s.active), isUnit)
		case "disable", "mask":
			s.enabled = slices.DeleteFunc(slices.Clone(s.enabled), isUnit)
		}
	}

	return s
}
