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
	"github.com/tlspu/keel/core/service/systemd"
)

// systemdManager uses the root's own systemctl, even if the root does not run: only that
// version knows the meaning of its [Install] sections.
type systemdManager struct {
	running  bool
	reloaded bool // daemon-reload has run during this Ensure
}

// Where systemctl creates its symlinks: permanently, and until the next boot.
const (
	persistent = "/etc/systemd/system"
	transient  = "/run/systemd/system"
)

// unitDirectories returns the usual places of unit files, in the order of their precedence.
func unitDirectories() []string {
	return []string{persistent, transient, "/usr/lib/systemd/system", "/lib/systemd/system"}
}

// Why a unit cannot be enabled, or kept active.
const (
	staticNote  = "it is static: it has no [Install] section, and starts when another unit needs it"
	oneshotNote = "a oneshot unit does not stay active: omit active, or set RemainAfterExit=yes in the unit"
)

// crashLooping is the value of active for a unit that systemd keeps restarting.
const crashLooping = "crash-looping"

// runtimeOnly is the value of a setting that is true only until the next boot.
const runtimeOnly = "true until the next boot"

func (s *systemdManager) observe(ctx context.Context, req handler.Request, want desired) fields {
	state, err := fileState(ctx, req, want.unit)
	if err != nil {
		return want.all(drift.UnknownFrom(err))
	}

	if state == "" {
		if text := draftedUnit(req.Files, want.unit); text != nil {
			return s.observeDrafted(req.Files, text, want)
		}
	}

	found := fields{}
	loaded := false
	if _, declared := want.settings[active]; declared {
		found[active], loaded = s.active(ctx, req, want, state)
		unknown, ok := found[active].Value.(drift.Unknown)
		if ok && state == "" && want.ignoreMissing {
			return want.all(unknown) // it may run without a unit file
		}
	}

	switch {
	case state == "alias" && !slices.Equal(want.order(), []string{masked}): // an alias can be masked on its own
		return want.all(drift.Unknown{
			Kind:   drift.Unsupported,
			Reason: "it is an alias of another unit: use the name that systemctl status shows, or declare only masked to mask the alias itself",
		})
	case state == "" && want.wants(masked, true): // before its installation, or after its removal
		missing := want.all(false)
		maps.Copy(missing, found) // it may still run
		return missing
	case state == "" && !loaded && !awaitsGenerator(req.Files, want):
		return want.missing(drift.Unknown{
			Kind:   drift.Absent,
			Reason: "systemd has no such unit: install its package first, or correct the name",
		})
	}

	found[enabled] = enabledAs(state)
	found[masked] = drift.Field{Value: state == "masked"}
	if state == "masked-runtime" {
		found[masked] = drift.Field{Value: runtimeOnly}
	}

	if err := noteObstacles(req.Files, want, found); err != nil {
		return want.all(drift.UnknownFrom(err))
	}

	return found
}

// awaitsGenerator reports whether the daemon-reload before a start would generate the missing unit.
func awaitsGenerator(files *host.View, want desired) bool {
	name := strings.TrimSuffix(want.unit, path.Ext(want.unit))

	exists := func(file string) bool {
		_, err := files.Stat(file)
		return err == nil
	}

	switch {
	case !want.wants(active, true):
		return false
	case path.Ext(want.unit) == ".service":
		return exists("/etc/init.d/"+name) || exists("/etc/containers/systemd/"+name+".container")
	default:
		fstab, _ := files.Read("/etc/fstab", maxUnitFile) // without it, the unit is reported as missing
		mountPoint := "/" + strings.NewReplacer("-", "/", `\x2d`, "-").Replace(name)

		return strings.HasSuffix(want.unit, "mount") && slices.Contains(strings.Fields(string(fstab)), mountPoint)
	}
}

// enabledAs converts the state of a unit file to the setting enabled.
func enabledAs(state string) drift.Field {
	switch state {
	case "enabled":
		return drift.Field{Value: true}
	case "enabled-runtime":
		return drift.Field{Value: runtimeOnly}
	case "disabled", "linked", "linked-runtime", "masked", "masked-runtime":
		return drift.Field{Value: false}
	case "static":
		return drift.Field{
			Value: false,
			Note:  staticNote,
		}
	case "indirect":
		return drift.Field{
			Value: false,
			Note:  "it is indirect: name the unit or the instance that its [Install] section stands for",
		}
	case "", "generated", "transient":
		return drift.Field{
			Value: drift.Unknown{
				Kind:   drift.Unsupported,
				Reason: "the unit is generated or transient: its source, such as /etc/fstab or a script in /etc/init.d, decides whether it starts at boot",
			},
		}
	}

	return drift.Field{
		Value: drift.Unknown{
			Kind:   drift.Malformed,
			Reason: "systemctl list-unit-files reports the state " + state + ": see systemctl status",
		},
	}
}

// noteObstacles adds notes for what systemctl would refuse, or would change in addition.
func noteObstacles(files *host.View, want desired, found fields) error {
	note := func(setting, text string) {
		field := found[setting]
		field.Note = text
		found[setting] = field
	}

	if found[masked].Value != false && !want.wants(masked, false) {
		for _, setting := range []string{enabled, active} {
			if !want.wants(setting, true) {
				continue // a masked unit can still run, and be stopped
			}

			note(setting, `it is masked, and Keel unmasks a unit only where that is declared: write masked: "false"`)
		}
	}

	own := path.Join(persistent, want.unit)
	info, err := files.Lstat(own)
	switch {
	case host.IsMissing(err):
		_, err := files.Lstat(path.Join(transient, want.unit))
		if host.IsMissing(err) && found[masked].Value == true {
			note(masked, "its package masks it: a unit file "+own+" takes the place of the package's")
		} else if err != nil && !host.IsMissing(err) {
			return err
		}
	case err != nil:
		return err
	case want.wants(masked, true):
		note(masked, own+" is in the way of the symlink that masks it: remove that file first")
	case want.wants(enabled, false) && info.Mode().Type() == fs.ModeSymlink && found[masked].Value == false:
		note(enabled,
			own+" is a symlink to its unit file, which systemctl disable removes too: put the file itself there")
	}

	return nil
}

// fileState returns the state of a unit file, as in systemctl list-unit-files, or "" if
// there is none.
func fileState(ctx context.Context, req handler.Request, unit string) (string, error) {
	states, err := command.Systemd(req.Query).UnitFiles(ctx, path.Ext(unit))
	if err != nil {
		return "", err
	}

	if alias, err := isAlias(req.Files, unit, states); alias || err != nil {
		return "alias", err
	}

	name, instance, _ := strings.Cut(unit, "@")
	templateState := states[name+"@"+path.Ext(unit)]
	state := states[unit]

	templateDecides := templateState == "" || templateState == "static" || strings.HasPrefix(templateState, "masked")
	if state != "" || instance == "" || templateDecides {
		return cmp.Or(state, templateState), nil
	}

	return instanceState(req.Files, unit)
}

// isAlias reports whether a unit file is a symlink to that of another unit. Old versions
// of systemctl list it like a unit, and systemd shows its state only under the other name.
func isAlias(files *host.View, unit string, states map[string]string) (bool, error) {
	for _, directory := range unitDirectories() {
		info, err := files.Lstat(path.Join(directory, unit))
		if host.IsMissing(err) {
			continue
		}
		if err != nil || info.Mode().Type() != fs.ModeSymlink {
			return false, err
		}

		target, err := files.Readlink(path.Join(directory, unit))
		other := path.Base(target)
		isTemplate := strings.Contains(other, "@.")

		return other != unit && states[other] != "" && !isTemplate, err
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

			_, err := files.Lstat(path.Join(directory, name, unit))
			switch {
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

// active returns the field for active, and whether systemd has loaded the unit.
func (s *systemdManager) active(ctx context.Context, req handler.Request, want desired, file string) (drift.Field, bool) {
	if !s.running {
		return drift.Field{Value: drift.Skip{Reason: stopped}}, false
	}

	client := command.Systemd(req.Query)
	units, err := client.Show(ctx, systemd.StateProperties, "*"+path.Ext(want.unit))
	if err != nil {
		return drift.Field{Value: drift.UnknownFrom(systemd.WithHint(err, systemd.ExecModeHint))}, false
	}

	unit, loaded := units[want.unit]

	var field drift.Field
	switch state := unit["ActiveState"]; state {
	case "active", "reloading", "refreshing":
		field.Value = true
	case "failed":
		field.Value = false
		field.Display = "failed, see journalctl -u " + want.unit
	case "inactive", "":
		field.Value = false
	default:
		field.Value = state // starting or stopping
	}

	if req.Verifier.CrashLooping(client.ParseState(unit)) {
		field.Value = crashLooping
	}

	missing := !loaded && file == ""
	if field.Value != false || !want.wants(active, true) || missing {
		return field, loaded
	}

	// Only needed for a unit that must be started.
	units, err = client.Show(ctx, "Type,RemainAfterExit", want.unit)
	switch {
	case err != nil:
		field.Value = drift.UnknownFrom(err)
	case units[want.unit]["Type"] == "oneshot" && units[want.unit]["RemainAfterExit"] == "no":
		field.Note = oneshotNote
	}

	return field, loaded
}

// unitTimeout is longer than systemd's default timeout for starting or stopping a unit.
const unitTimeout = 2 * time.Minute

// set runs the systemctl verb for one setting.
func (s *systemdManager) set(ctx context.Context, c handler.Call, want desired, setting string, now fields) error {
	to := want.settings[setting]
	if err := recordUndo(ctx, c, want.unit, setting, to); err != nil {
		return err
	}

	client := command.Systemd(c.Run).WithTimeout(unitTimeout)
	if setting == active && to {
		return s.start(ctx, c.Verifier, client, want.unit, now[active].Value == crashLooping)
	}

	var flags []string
	switch {
	case setting != active && !to && now[setting].Value == runtimeOnly:
		flags = []string{"--runtime"}
	case setting == enabled && want.wants(masked, true):
		flags = []string{"--no-reload"} // the mask that follows does it
	}

	err := client.Do(ctx, verbFor(setting, to), want.unit, flags...)
	s.reloaded = err == nil

	return err
}

// verbFor returns the systemctl verb that gives a setting the value to.
func verbFor(setting string, to bool) string {
	verbs := map[string]map[bool]string{
		enabled: {true: "enable", false: "disable"},
		masked:  {true: "mask", false: "unmask"},
		active:  {true: "start", false: "stop"},
	}

	return verbs[setting][to]
}

// recordUndo tells a rollback how to undo the change of a setting.
func recordUndo(ctx context.Context, c handler.Call, unit, setting string, to bool) error {
	change := handler.Command{
		Do:         []string{"systemctl", verbFor(setting, to), "--", unit},
		Undo:       []string{"systemctl", verbFor(setting, !to), "--", unit},
		AfterFiles: setting == active && !to,
	}

	if setting == active && to { // after a boot, a new unit is already gone
		change.Undo = []string{"sh", "-c", `systemctl stop -- "$0" || ! systemctl --quiet is-active -- "$0"`, unit}
	}

	return c.RecordCommand(ctx, change)
}

// start starts a unit with its current unit files and waits for the stability window. A
// crash-looping unit is only reported, because systemd is already restarting it.
func (s *systemdManager) start(
	ctx context.Context,
	v systemd.Verifier,
	client systemd.Client,
	unit string,
	looping bool,
) error {
	if !s.reloaded { // also for a crash loop, which an earlier resource may have fixed with a drop-in
		if err := client.DaemonReload(ctx); err != nil {
			return err
		}
	}

	if looping {
		state, err := client.State(ctx, unit)
		if err != nil {
			return err
		}

		return v.Diagnose(ctx, client, unit, state)
	}

	state, err := v.Start(ctx, client, unit)
	if err != nil || state.ActiveState == "inactive" { // the engine reports a unit that was skipped
		return err
	}

	return v.Await(ctx, client, v.Track(unit, state))
}
