package service

import (
	"cmp"
	"context"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/restart"
)

// systemd uses the root's own systemctl, also if the root does not run: only that
// version knows the meaning of its [Install] sections.
type systemd struct {
	running bool
	fresh   bool // it has read its unit files during this Ensure
}

// Where systemctl creates its symlinks: permanently, and until the next boot.
const (
	persistent = "/etc/systemd/system"
	transient  = "/run/systemd/system"
)

// passing is the value of a setting that is true only until the next boot.
const passing = "true until the next boot"

func (s *systemd) look(ctx context.Context, l handler.Request, w want) leaves {
	state, err := fileState(ctx, l, w.unit)
	if err != nil {
		return w.all(drift.UnknownFrom(err))
	}
	found, loaded := leaves{}, false
	if _, declared := w.settings[active]; declared {
		found[active], loaded = s.active(ctx, l, w, state)
	}
	switch {
	case state == "alias":
		return w.all(drift.Unknown{Kind: drift.Unsupported, Reason: "it is an alias of another unit: name that one, which systemctl status shows"})
	case state == "" && w.asks(masked, true): // before its installation, or after its removal
		missing := w.all(false)
		maps.Copy(missing, found) // it may still run
		return missing
	case state == "" && !loaded:
		return w.all(drift.Unknown{Kind: drift.Absent, Reason: "systemd has no such unit: install its package first, or correct the name"})
	}
	found[enabled] = enabledAs(state)
	found[masked] = drift.Field{Value: state == "masked"}
	if state == "masked-runtime" {
		found[masked] = drift.Field{Value: passing}
	}
	if err := foresee(l.Files, w, found); err != nil {
		return w.all(drift.UnknownFrom(err))
	}
	return found
}

// enabledAs converts the state of a unit file to the setting enabled.
func enabledAs(state string) drift.Field {
	switch state {
	case "enabled":
		return drift.Field{Value: true}
	case "enabled-runtime":
		return drift.Field{Value: passing}
	case "disabled", "linked", "linked-runtime", "masked", "masked-runtime":
		return drift.Field{Value: false}
	case "static":
		return drift.Field{Value: false, Note: "it is static: it has no [Install] section, and starts when another unit needs it"}
	case "indirect":
		return drift.Field{Value: false, Note: "it is indirect: name the unit or the instance that its [Install] section stands for"}
	case "", "generated", "transient":
		return drift.Field{Value: drift.Unknown{Kind: drift.Unsupported, Reason: "it has no unit file of its own: what made it, such as /etc/fstab or a script in /etc/init.d, decides whether it starts at boot"}}
	}
	return drift.Field{Value: drift.Unknown{Kind: drift.Malformed, Reason: "systemctl list-unit-files calls it " + state + ": see systemctl status"}}
}

// foresee adds notes for what systemctl would refuse, or would change in addition.
func foresee(files *host.View, w want, found leaves) error {
	note := func(setting, text string) {
		leaf := found[setting]
		leaf.Note = text
		found[setting] = leaf
	}
	if found[masked].Value != false && !w.asks(masked, false) {
		for _, setting := range []string{enabled, active} {
			if !w.asks(setting, true) {
				continue // a masked unit can still run, and be stopped
			}
			note(setting, `it is masked, and Keel unmasks a unit only where that is declared: write masked: "false"`)
		}
	}
	own := path.Join(persistent, w.unit)
	info, err := files.Lstat(own)
	switch {
	case host.IsMissing(err):
		if _, err := files.Lstat(path.Join(transient, w.unit)); host.IsMissing(err) && found[masked].Value == true {
			note(masked, "its package masks it: a unit file "+own+" takes the place of the package's")
		} else if err != nil && !host.IsMissing(err) {
			return err
		}
	case err != nil:
		return err
	case w.asks(masked, true):
		note(masked, own+" is in the way of the symlink that masks it: remove that file first")
	case w.asks(enabled, false) && info.Mode().Type() == fs.ModeSymlink && found[masked].Value == false:
		note(enabled, own+" is a symlink to its unit file, which systemctl disable removes too: put the file itself there")
	}
	return nil
}

// fileState returns the state of a unit file, as in systemctl list-unit-files, or "" if
// there is none.
func fileState(ctx context.Context, l handler.Request, unit string) (string, error) {
	// Each unit file costs systemd a millisecond, so it lists one type only. An empty list
	// would be an error of systemctl, but every system has basic.target.
	argv := []string{"systemctl", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "*" + path.Ext(unit)}
	out, err := l.Query.Run(ctx, command.Cmd{Argv: argv, Query: true})
	if err != nil {
		return "", err
	}
	states := map[string]string{}
	for line := range strings.Lines(string(out)) {
		if f := strings.Fields(line); len(f) > 1 {
			states[f[0]] = f[1]
		}
	}
	if alias, err := isAlias(l.Files, unit, states); alias || err != nil {
		return "alias", err
	}
	name, instance, _ := strings.Cut(unit, "@")
	of := states[name+"@"+path.Ext(unit)]
	if state := states[unit]; state != "" || instance == "" || of == "" || of == "static" || strings.HasPrefix(of, "masked") {
		return cmp.Or(state, of), nil
	}
	return instanceState(l.Files, unit)
}

// isAlias reports whether a unit file is a symlink to that of another unit. Old versions
// of systemctl list it like a unit, and systemd shows its state only under the other name.
func isAlias(files *host.View, unit string, states map[string]string) (bool, error) {
	for _, directory := range []string{persistent, transient, "/usr/lib/systemd/system", "/lib/systemd/system"} {
		info, err := files.Lstat(path.Join(directory, unit))
		if host.IsMissing(err) {
			continue
		}
		if err != nil || info.Mode().Type() != fs.ModeSymlink {
			return false, err
		}
		target, err := files.Readlink(path.Join(directory, unit))
		other := path.Base(target)
		return other != unit && states[other] != "" && !strings.Contains(other, "@."), err
	}
	return false, nil
}

// instanceState returns the state of an instance of a template, which systemctl does
// not list. It is enabled if there is a symlink to it in another unit's .wants or
// .requires directory.
func instanceState(files *host.View, unit string) (string, error) {
	for _, directory := range []string{persistent, transient} {
		names, err := files.List(directory)
		if err != nil && !host.IsMissing(err) {
			return "", err
		}
		for _, name := range names {
			if !slices.Contains([]string{".wants", ".requires", ".upholds"}, path.Ext(name)) {
				continue
			}
			switch _, err := files.Lstat(path.Join(directory, name, unit)); {
			case err == nil && directory == transient:
				return "enabled-runtime", nil
			case err == nil:
				return "enabled", nil
			case !host.IsMissing(err):
				return "", err
			}
		}
	}
	return "disabled", nil
}

// active returns the leaf for active, and whether systemd has loaded the unit.
func (s *systemd) active(ctx context.Context, l handler.Request, w want, file string) (drift.Field, bool) {
	if !s.running {
		return drift.Field{Value: drift.Skip{Reason: stopped}}, false
	}
	units, err := restart.Show(ctx, l.Query, "ActiveState", "*"+path.Ext(w.unit))
	if err != nil {
		return drift.Field{Value: drift.UnknownFrom(err)}, false
	}
	unit, loaded := units[w.unit]
	leaf := drift.Field{Value: false}
	switch state := unit["ActiveState"]; state {
	case "active", "reloading", "refreshing":
		leaf.Value = true
	case "failed":
		leaf.Display = "failed, see journalctl -u " + w.unit
	case "inactive", "":
	default:
		leaf.Value = state // starting or stopping
	}
	if leaf.Value != false || !w.asks(active, true) || !loaded && file == "" {
		return leaf, loaded
	}
	// Only needed for a unit that must be started.
	switch units, err := restart.Show(ctx, l.Query, "Type,RemainAfterExit", w.unit); {
	case err != nil:
		leaf.Value = drift.UnknownFrom(err)
	case units[w.unit]["Type"] == "oneshot" && units[w.unit]["RemainAfterExit"] == "no":
		leaf.Note = "it is a oneshot, which ends when its work is done: leave active out, or set RemainAfterExit=yes in the unit"
	}
	return leaf, loaded
}

// unitTime is longer than systemd's default timeout for starting or stopping a unit.
const unitTime = 2 * time.Minute

// set runs one command, of which each that changes symlinks also makes systemd read its
// unit files. Before a start that happens in any case, so that the unit starts with its
// current files.
func (s *systemd) set(ctx context.Context, c handler.Call, w want, setting string, now leaves) error {
	verbs := map[string]map[bool]string{
		enabled: {true: "enable", false: "disable"},
		masked:  {true: "mask", false: "unmask"},
		active:  {true: "start", false: "stop"},
	}
	to := w.settings[setting]
	argv := []string{"systemctl", verbs[setting][to]}
	switch {
	case w.asks(active, true) && setting == active && !s.fresh:
		if _, err := c.Run.Run(ctx, command.Cmd{Argv: []string{"systemctl", "daemon-reload"}, Timeout: unitTime}); err != nil {
			return err
		}
	case setting == active:
	case !to && now[setting].Value == passing:
		argv = append(argv, "--runtime")
	case w.asks(masked, true) && setting == enabled:
		argv = append(argv, "--no-reload") // the mask that follows does it
	}
	_, err := c.Run.Run(ctx, command.Cmd{Argv: append(argv, "--", w.unit), Timeout: unitTime})
	s.fresh = err == nil
	return err
}
