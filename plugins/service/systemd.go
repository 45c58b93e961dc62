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

// systemdManager is the manager for systemd. It uses the root's own systemctl even if the root is not booted, because
// only that version knows how to interpret the [Install] sections of the root's units.
type systemdManager struct {
	running  bool
	reloaded bool // daemon-reload has run during this Ensure
}

// The directories in which systemctl creates its symlinks. The symlinks in transient last only until the next boot.
const (
	persistent = "/etc/systemd/system"
	transient  = "/run/systemd/system"
)

// unitDirectories returns the usual places of unit files, in the order of their precedence.
func unitDirectories() []string {
	return []string{persistent, transient, "/usr/lib/systemd/system", "/lib/systemd/system"}
}

// These notes explain why a unit cannot be enabled, or cannot stay active.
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
			return want.all(unknown) // the unit may be running without a unit file
		}
	}

	switch {
	case state == "alias" && !slices.Equal(want.order(), []string{masked}): // an alias can be masked on its own
		return want.all(drift.Unknown{
			Kind:   drift.Unsupported,
			Reason: "it is an alias of another unit: use the name that systemctl status shows, or declare only masked to mask the alias itself",
		})
	case state == "" && want.wants(masked, true): // a unit can be masked even if it is not installed
		missing := want.all(false)
		maps.Copy(missing, found) // the unit may still be running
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

// awaitsGenerator reports whether a missing unit will appear at the daemon-reload that Keel runs
// before starting it. systemd generates such units from init scripts, .container files and
// /etc/fstab.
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
		fstab, _ := files.Read("/etc/fstab", maxUnitFile) // after an error, the unit is reported as missing
		mountPoint := "/" + strings.NewReplacer("-", "/", `\x2d`, "-").Replace(name)

		return strings.HasSuffix(want.unit, "mount") && slices.Contains(strings.Fields(string(fstab)), mountPoint)
	}
}

// enabledAs converts a state from systemctl list-unit-files to the observed field "enabled".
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
			Note:  "it is indirect: name the unit or the instance that its [Install] section refers to",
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

// noteObstacles adds a Note to an observed field if systemctl would refuse to correct that field, or if the correction
// would have an unwanted side effect.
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

			note(setting, `it is masked, and Keel unmasks a unit only if you declare that: write masked: "false"`)
		}
	}

	own := path.Join(persistent, want.unit)
	info, err := files.Lstat(own)
	switch {
	case host.IsMissing(err):
		_, err := files.Lstat(path.Join(transient, want.unit))
		if host.IsMissing(err) && found[masked].Value == true {
			note(masked, "its package masks it: to override the mask, create the unit file "+own)
		} else if err != nil && !host.IsMissing(err) {
			return err
		}
	case err != nil:
		return err
	case want.wants(masked, true):
		note(masked, own+" is in the way of the symlink that masks it: remove that file first")
	case want.wants(enabled, false) && info.Mode().Type() == fs.ModeSymlink && found[masked].Value == false:
		note(enabled,
			own+" is a symlink to its unit file, which systemctl disable removes too: "+
				"replace the symlink with the unit file itself")
	}

	return nil
}

// groupOf returns the pattern of the units that are queried together with a unit: those of its type with the same first
// two letters. Resources share the result of a query. One for each unit would be slow for many resources, and one for all
// units of a host takes a third of a second. With one letter, ssh would share its group with systemd's own units.
func groupOf(unit string) string {
	name, _, _ := strings.Cut(strings.TrimSuffix(unit, path.Ext(unit)), `\`) // a backslash would be an escape

	return name[:min(len(name), 2)] + "*" + path.Ext(unit)
}

// fileState returns the state of a unit file, as in systemctl list-unit-files, or "" if
// there is none.
func fileState(ctx context.Context, req handler.Request, unit string) (string, error) {
	states, err := command.Systemd(req.Query).UnitFiles(ctx, groupOf(unit))
	if err != nil {
		return "", err
	}

	if alias, err := isAlias(ctx, req, unit); alias || err != nil {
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

// isAlias reports whether a unit file is a symlink to another unit's file. Old versions of systemctl list such an alias
// like an ordinary unit, but systemd shows its state only under the other unit's name.
func isAlias(ctx context.Context, req handler.Request, unit string) (bool, error) {
	for _, directory := range unitDirectories() {
		info, err := req.Files.Lstat(path.Join(directory, unit))
		if host.IsMissing(err) {
			continue
		}
		if err != nil || info.Mode().Type() != fs.ModeSymlink {
			return false, err
		}

		target, err := req.Files.Readlink(path.Join(directory, unit))
		other := path.Base(target)
		isTemplate := strings.Contains(other, "@.")

		if err != nil || other == unit || isTemplate || path.Ext(other) != path.Ext(unit) {
			return false, err
		}

		states, err := command.Systemd(req.Query).UnitFiles(ctx, groupOf(other))

		return states[other] != "", err
	}

	return false, nil
}

// instanceState returns the unit file state of a template instance, such as getty@tty1.service, which systemctl does
// not list. The instance is enabled if another unit's .wants, .requires or .upholds directory has a symlink with its
// name.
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

// active returns the observed field "active", and reports whether systemd has loaded the unit. The file argument is the
// unit's state in systemctl list-unit-files, such as "enabled", or "" if there is no unit file.
func (s *systemdManager) active(ctx context.Context, req handler.Request, want desired, file string) (drift.Field, bool) {
	if !s.running {
		return drift.Field{Value: drift.Skip{Reason: stopped}}, false
	}

	client := command.Systemd(req.Query)
	units, err := client.Show(ctx, systemd.StateProperties, groupOf(want.unit))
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

	switch state := client.ParseState(unit); {
	case req.Verifier.CrashLooping(state):
		field.Value = crashLooping
	case state.Active() && state.Defect() != "":
		field.Value = state.Defect()
	}

	missing := !loaded && file == ""
	if field.Value != false || !want.wants(active, true) || missing {
		return field, loaded
	}

	// Check for a oneshot unit, which would not stay active. This extra query is only needed for a unit that must be
	// started.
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

// set changes one setting of a unit to its declared value, for example by running systemctl enable for the setting
// "enabled". It first records how to undo the change.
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
		flags = []string{"--no-reload"} // the systemctl mask that follows reloads systemd
	}

	err := client.Do(ctx, verbFor(setting, to), want.unit, flags...)
	s.reloaded = err == nil

	return err
}

// verbFor returns the systemctl verb that changes a setting to the given value, such as "disable" to set "enabled" to
// false.
func verbFor(setting string, to bool) string {
	verbs := map[string]map[bool]string{
		enabled: {true: "enable", false: "disable"},
		masked:  {true: "mask", false: "unmask"},
		active:  {true: "start", false: "stop"},
	}

	return verbs[setting][to]
}

// recordUndo records the systemctl command that reverts the change of a setting.
func recordUndo(ctx context.Context, c handler.Call, unit, setting string, to bool) error {
	change := handler.Command{
		Do:         []string{"systemctl", verbFor(setting, to), "--", unit},
		Undo:       []string{"systemctl", verbFor(setting, !to), "--", unit},
		AfterFiles: setting == active && !to,
	}

	if setting == active && to { // after a reboot, a new unit may be gone, so the undo must tolerate a failed stop
		change.Undo = []string{"sh", "-c", `systemctl stop -- "$0" || ! systemctl --quiet is-active -- "$0"`, unit}
	}

	return c.RecordCommand(ctx, change)
}

// start reloads the unit files, starts a unit, and waits to see whether it stays up. If the unit is crash-looping, the
// method only reports the cause, because systemd is already restarting it.
func (s *systemdManager) start(
	ctx context.Context,
	v systemd.Verifier,
	client systemd.Client,
	unit string,
	looping bool,
) error {
	if !s.reloaded { // reload even for a crash loop, which an earlier resource may have fixed with a drop-in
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
	if err != nil || state.ActiveState == "inactive" { // systemd skipped the unit, which the engine will report
		return err
	}

	return v.Await(ctx, client, v.Track(unit, state))
}
