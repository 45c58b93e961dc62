package kernel

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// notEntered is the message shown when Keel skips checking the running kernel, because the managed
// FreeBSD system is not booted.
const notEntered = "this root is not booted: the value applies at the next boot"

// A freebsdModule is a kernel module on FreeBSD. Keel loads it now with kldload(8), and adds it to kld_list of
// rc.conf(5) for the next boot.
type freebsdModule struct{ module }

// boot returns the file that adds the module to kld_list. rc reads this file after /etc/rc.conf.
func (m freebsdModule) boot(sensitive bool) config {
	return config{
		field:     "boot",
		path:      "/etc/rc.conf.d/kld/keel-" + m.spelling,
		text:      `kld_list="$kld_list ` + m.spelling + `"`,
		sensitive: sensitive,
	}
}

// observe returns the declared and the actual state of the module: whether it is set to load at
// boot ("boot"), and whether it is loaded now ("loaded").
func (m freebsdModule) observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	switch {
	case m.absent:
		return nil, nil, errors.New("ensure: FreeBSD cannot keep a module from being loaded: remove this resource")
	case m.parameters != "":
		return nil, nil, errors.New("parameters: FreeBSD modules have no parameters: " +
			"set their tunables with a resource of type sysctl")
	}

	boot, found := m.boot(req.Sensitive).observe(req.Files, m.spelling)
	want := drift.Field{Path: drift.Path{"loaded"}, Value: true}
	have := drift.Field{Path: want.Path}

	have.Value, err = m.loaded(ctx, req.Query)
	if errors.As(err, new(*command.EntryError)) {
		want.Value = drift.Skip{Reason: notEntered, Value: true}
		return drift.State{boot, want}, drift.State{found}, nil
	}

	if err != nil {
		have.Value = drift.UnknownFrom(err)
	}

	if have.Value == false && m.loadsIPFW() {
		ipfw := freebsdModule{module{spelling: "ipfw"}}

		if running, _ := ipfw.loaded(ctx, req.Query); !running { // after an error, assume that ipfw is not loaded
			have.Note = "ipfw would block all traffic until it has rules: set firewall_type, and start the service ipfw first"
		}
	}

	return drift.State{boot, want}, drift.State{found, have}, nil
}

// loadsIPFW reports whether the module is the firewall ipfw(4), or depends on it.
func (m freebsdModule) loadsIPFW() bool {
	return strings.HasPrefix(m.spelling, "ipfw") || m.spelling == "ng_ipfw"
}

// loaded reports whether the kernel has loaded the module's file, or has the module built in.
func (m freebsdModule) loaded(ctx context.Context, run command.Runner) (bool, error) {
	queries := [][]string{
		{"kldstat", "-q", "-n", m.spelling + ".ko"},
		{"kldstat", "-q", "-m", m.spelling},
	}

	for _, argv := range queries {
		_, err := run.Run(ctx, command.Cmd{Argv: argv, Query: true, Live: true})

		exit, exited := errors.AsType[*command.ExitError](err)
		notFound := exited && exit.Code == 1
		if !notFound {
			return err == nil, err
		}
	}

	return false, nil
}

// kldunload is the shell script that unloads the FreeBSD kernel module $0 if it is loaded. During
// pruning it does nothing.
const kldunload = `test -n "$` + handler.PruneVariable + `" || ! kldstat -q -n "$0.ko" || kldunload -n "$0.ko"`

// ensure loads the module, and then writes its boot file. In this order, a module that cannot be loaded leaves no file
// behind.
func (m freebsdModule) ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	c.Query = c.Run // bypass the query cache

	declared, observed, err := m.observe(ctx, c.Request)
	if err != nil {
		return false, err
	}

	report := drift.Compare(declared, observed)
	if err := report.Refusal(); err != nil {
		return false, err
	}

	if loaded, _ := report.At(drift.Path{"loaded"}); loaded.Verdict == drift.Drift {
		load := []string{"kldload", "-n", m.spelling}

		if err := c.RecordCommand(ctx, handler.Command{Do: load, Undo: []string{"sh", "-c", kldunload, m.spelling}}); err != nil {
			return false, err
		}

		if _, err := c.Run.Run(ctx, command.Cmd{Argv: load, Live: true}); err != nil {
			return false, err
		}

		changed = true
	}

	wrote, err := m.boot(c.Sensitive).write(ctx, c.Tree, nil)

	return changed || wrote, err
}
