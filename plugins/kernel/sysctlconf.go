package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

const (
	// sysctlConf is read at boot after /etc/sysctl.conf. FreeBSD has no directory for such files.
	sysctlConf = "/etc/sysctl.conf.local"
	// lastLoaderConf is read after the files in /boot/loader.conf.d; see loader.conf(5).
	lastLoaderConf = "/boot/loader.conf.local"
)

// A freebsdSysctl is a kernel setting on FreeBSD. Keel stores it as a line in /etc/sysctl.conf.local. A tunable, which
// the running kernel cannot change, is stored in a file for the boot loader instead.
type freebsdSysctl struct{ sysctl }

// A liveSysctl is the state of a key in the running kernel.
type liveSysctl struct {
	value   string
	tunable bool // only the boot loader can set it
}

// errUnknownOID is the error for a key that the running kernel does not have.
var errUnknownOID = errors.New("the kernel has no such key")

func (s freebsdSysctl) name() string { return strings.Join(s.key, ".") }

func (s freebsdSysctl) query(ctx context.Context, run command.Runner, flags string) (string, error) {
	out, err := run.Run(ctx, command.Cmd{Argv: []string{"sysctl", flags, s.name()}, Query: true, Live: true})

	exit, exited := errors.AsType[*command.ExitError](err)
	if exited && strings.Contains(exit.Stderr, "unknown oid") {
		return "", fmt.Errorf("%w: correct %s, or load the module that it belongs to", errUnknownOID, s.name())
	}

	return normalizeValue(string(out)), err
}

func (s freebsdSysctl) readLive(ctx context.Context, run command.Runner) (live liveSysctl, err error) {
	name, err := s.query(ctx, run, "-N")
	if err != nil {
		return live, err
	}
	if name != s.name() {
		return live, fmt.Errorf("%s is a group of settings: name one of them", s.name())
	}

	live.value, err = s.query(ctx, run, "-n")
	if err != nil {
		return live, err
	}

	writable, err := s.query(ctx, run, "-NW")
	if err != nil || writable != "" {
		return live, err
	}

	tunable, err := s.query(ctx, run, "-NT")
	if err == nil && tunable == "" {
		err = fmt.Errorf("%s is read-only", s.name())
	}

	live.tunable = true

	return live, err
}

// line returns the assignment in the syntax that sysctl.conf(5) and loader.conf(5) share.
func (s freebsdSysctl) line() string { return s.name() + `="` + s.value + `"` }

func (s freebsdSysctl) loaderConfig(sensitive bool) config {
	return config{
		field:     "boot",
		path:      "/boot/loader.conf.d/keel-" + s.name() + ".conf",
		text:      s.line(),
		sensitive: sensitive,
	}
}

func observeFreeBSDSysctls(ctx context.Context, req handler.Request, list []sysctl) (declared, observed drift.State) {
	for _, s := range list {
		want, got := freebsdSysctl{s}.observe(ctx, req)
		declared = append(declared, handler.Below(s.label, want)...)
		observed = append(observed, handler.Below(s.label, got)...)
	}

	return declared, observed
}

// observe returns the field "boot" for the value in the configuration files, and "live" for the value in the running
// kernel. If the kernel cannot be queried, both are unknown, because only the kernel can say whether the value belongs
// in /etc/sysctl.conf.local or in a file for the boot loader.
func (s freebsdSysctl) observe(ctx context.Context, req handler.Request) (declared, observed drift.State) {
	both := func(value any) drift.State {
		return drift.State{{Path: drift.Path{"boot"}, Value: value}, {Path: drift.Path{"live"}, Value: value}}
	}

	value := displayValue(s.value, req.Sensitive)
	live, err := s.readLive(ctx, req.Query)

	switch {
	case s.ignoreMissing && errors.Is(err, errUnknownOID):
		return both(drift.Skip{Reason: errUnknownOID.Error(), Value: value}), nil
	case err != nil:
		return both(value), both(drift.UnknownFrom(err))
	}

	boot := s.observeLine(req)
	if live.tunable {
		boot = s.observeTunable(req)
	}

	if strings.ContainsAny(s.value, `"\$#`) {
		boot.Note = `FreeBSD's files cannot hold a value with ", \, $ or #`
	}

	now := drift.Field{Path: drift.Path{"live"}, Value: cmp.Or(displayValue(live.value, req.Sensitive), any("(empty)"))}

	return both(value), drift.State{boot, now}
}

// observeLine returns the key's value in /etc/sysctl.conf.local as the observed field "boot". It is used for settings
// that the running kernel can change.
func (s freebsdSysctl) observeLine(req handler.Request) drift.Field {
	value, err := s.valueIn(req.Files, sysctlConf)
	if err != nil {
		return drift.Field{Path: drift.Path{"boot"}, Value: drift.UnknownFrom(err)}
	}

	return drift.Field{Path: drift.Path{"boot"}, Value: displayValue(value, req.Sensitive)}
}

// observeTunable returns the observed field "boot" for a tunable, a setting that only the boot loader can change. It
// checks Keel's file for the boot loader, and whether /boot/loader.conf.local overrides that file.
func (s freebsdSysctl) observeTunable(req handler.Request) drift.Field {
	_, found := s.loaderConfig(req.Sensitive).observe(req.Files, s.value)

	later, err := s.valueIn(req.Files, lastLoaderConf)
	if err != nil {
		found.Value = drift.UnknownFrom(err)
	} else if later != "" && later != s.value {
		found.Value = displayValue("overridden with "+later, req.Sensitive)
		found.Note = lastLoaderConf + " is read later and sets another value: remove the line there"
	}

	return found
}

// valueIn returns the last value that a file gives the key, or "".
func (s freebsdSysctl) valueIn(files *host.View, file string) (value string, err error) {
	text, err := files.Read(file, maxText)
	if err != nil && !host.IsMissing(err) {
		return "", err
	}

	for line := range strings.Lines(string(text)) {
		if assigned, ok := s.assignedBy(line); ok {
			value = assigned
		}
	}

	return value, nil
}

// assignedBy reports whether a line sets the key, and returns the assigned value.
func (s freebsdSysctl) assignedBy(line string) (value string, ok bool) {
	line, _, _ = strings.Cut(line, "#")
	name, value, ok := strings.Cut(line, "=")

	return normalizeValue(strings.Trim(strings.TrimSpace(value), `"'`)), ok && strings.TrimSpace(name) == s.name()
}

// ensure sets the value in the running kernel, and then stores it for the next boot. In this order, a value that the
// kernel refuses is never stored. A setting that only the boot loader can change (a tunable) is only stored, and needs
// a reboot.
func (s freebsdSysctl) ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	c.Query = c.Run // bypass the query cache

	report := drift.Compare(s.observe(ctx, c.Request))
	if err := report.Refusal(); err != nil || report.InSync() {
		return false, err
	}

	live, err := s.readLive(ctx, c.Run)
	if err != nil {
		return false, err
	}

	if live.tunable {
		changed, err = s.loaderConfig(c.Sensitive).write(ctx, c.Tree, nil)
		if err == nil && live.value != s.value {
			err = &handler.RebootRequiredError{Reason: "only the boot loader can set " + s.name()}
		}

		return changed, err
	}

	if live.value != s.value {
		if err := s.recordUndo(ctx, c, live.value); err != nil {
			return false, err
		}

		if err := s.set(ctx, c.Run, live.value); err != nil {
			return false, err
		}

		changed = true
	}

	wrote, err := s.store(ctx, c)

	return changed || wrote, err
}

// recordUndo records how to set the key back to its previous value. The commands read the values from files, because a
// value may be secret.
func (s freebsdSysctl) recordUndo(ctx context.Context, c handler.Call, before string) error {
	return c.RecordCommand(ctx, handler.Command{
		Do:    []string{"sh", "-c", `awk -F '[ \t=]+' -v key="$0" '$1 == key' "$1" | sysctl -q -i -f /dev/stdin`, s.name(), sysctlConf},
		Undo:  []string{"sysctl", "-q", "-i", "-f"},
		Input: s.name() + `="` + before + "\"\n",
	})
}

// set changes the value in the running kernel. If the kernel then reports a different value, for example a rounded one,
// the method restores the previous value and returns an error.
func (s freebsdSysctl) set(ctx context.Context, run command.Runner, before string) error {
	assign := func(ctx context.Context, value string) error {
		_, err := run.Run(ctx, command.Cmd{
			Argv:  []string{"sysctl", "-q", "-f", "/dev/stdin"}, // the value may be secret
			Stdin: []byte(s.name() + `="` + value + "\"\n"),
			Live:  true,
		})

		return err
	}

	if err := assign(ctx, s.value); err != nil {
		return err
	}

	ctx = context.WithoutCancel(ctx) // the value is set, so verify it or undo it

	now, err := s.query(ctx, run, "-n")
	if err != nil || now == s.value {
		return err
	}

	const rounded = "live: after sysctl set %s, the kernel has another value: declare one that it accepts unchanged"

	return errors.Join(fmt.Errorf(rounded, s.name()), assign(ctx, before))
}

// store writes the setting to /etc/sysctl.conf.local. It replaces the lines that give the key another value, and
// appends a line if the file does not set the key.
func (s freebsdSysctl) store(ctx context.Context, c handler.Call) (changed bool, err error) {
	old, err := c.Files.Read(sysctlConf, maxText)
	if err != nil && !host.IsMissing(err) {
		return false, err
	}

	attr := host.Attr{Private: c.Sensitive}
	if err != nil && !c.Sensitive {
		attr.Mode = new(fs.FileMode(0o644))
	}

	var text strings.Builder
	stored := false

	for line := range strings.Lines(string(old)) {
		value, assigns := s.assignedBy(line)
		if assigns && value != s.value {
			line = s.line()
		}

		stored = stored || assigns
		text.WriteString(strings.TrimSuffix(line, "\n") + "\n")
	}

	if !stored {
		text.WriteString(s.line() + "\n")
	}

	return c.Tree.Put(ctx, sysctlConf, strings.NewReader(text.String()), attr)
}
