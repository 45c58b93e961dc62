package converge

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/appliance/derived"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/statefile"
)

const (
	hookRecords        = "/var/lib/keel/overlays/"
	defaultHookTimeout = 2 * time.Minute
)

// hookName matches the files that run-parts(8) would run.
var hookName = regexp.MustCompile(`^[\w-]+$`)

// overlayTasks returns one task per overlay, in the order in which they must run. Overlays are disabled first, and
// enabled afterwards. If overlay A requires overlay B, then A is disabled before B, and B is enabled before A.
func overlayTasks(o *Options) (tasks []*task) {
	byName := map[string]*task{}
	states := o.Selection.States
	for _, overlay := range o.Selection.Overlays {
		t := &task{Options: o, id: "overlays." + overlay.Name, fields: []drift.Path{{"overlays", overlay.Name}}}
		t.plan = func(ctx context.Context, p *plan) error { return planOverlay(ctx, p, overlay) }
		byName[overlay.Name] = t
		enable := states[overlay.Name] == manifest.Enabled
		t.affectsAccess = !enable // the overlay may run the SSH server or a tunnel

		for _, name := range overlay.Requires {
			if enable {
				t.after = append(t.after, byName[name])
			} else if states[name] == manifest.Disabled {
				byName[name].after = append(byName[name].after, t)
			}
		}

		if enable {
			tasks = append(tasks, t)
		} else {
			tasks = slices.Insert(tasks, 0, t)
		}
	}

	return tasks
}

func planOverlay(ctx context.Context, p *plan, overlay *manifest.Manifest) error {
	state := p.Selection.States[overlay.Name]
	enable := state == manifest.Enabled

	units, err := derived.ReadUnits(ctx, p.host, overlay.Units())
	if err != nil {
		return err
	}

	if !enable {
		slices.Reverse(units)
		p.fail(planUnmonitor(ctx, p, overlay))
		p.fail(planHooks(p, overlay, state))
	}

	for _, u := range units {
		if u.In(state) {
			continue
		}

		if enable && strings.HasPrefix(u.FileState, "masked") {
			return fmt.Errorf(
				"%s is masked, and apply never unmasks a unit: run systemctl unmask %[1]s, or disable the overlay",
				u.Name)
		}

		if !enable && accessUnit.MatchString(u.Name) {
			p.checkAccess(fmt.Errorf("%s may be the only way to log in: keep the overlay enabled", u.Name))
		}

		planUnit(ctx, p, u, enable)
	}

	if enable {
		return planHooks(p, overlay, state)
	}

	return nil
}

// planUnmonitor pauses Monit's checks for an overlay that is about to be stopped. Monit would otherwise restart the
// overlay's units.
func planUnmonitor(ctx context.Context, p *plan, overlay *manifest.Manifest) error {
	if !p.drifted() || !p.host.Booted() || !p.exists(monit.ManifestLink) {
		return nil
	}

	if running, err := monit.Running(ctx, p.host); !running {
		return err
	}

	status, problem := monit.ReadStatus(ctx, p.host)
	if problem != nil {
		return nil // the monitor task, which runs later, removes the checks anyway
	}

	for _, process := range overlay.Processes {
		if name := monit.UnitCheck(process); slices.Contains(status.Monitored, name) {
			step := p.command("pause its check", time.Minute, "monit", "unmonitor", name)
			p.changes = append(p.changes, p.undoneLastBy(step, "sh", "-c", `monit monitor "$0" || true`, name))
		}
	}

	return nil
}

// accessUnit matches the units that remote access may depend on: SSH servers and VPN tunnels.
var accessUnit = regexp.MustCompile(`^(sshd?|dropbear|tailscaled|wg-quick@.*|openvpn.*)\.(service|socket)$`)

// planUnit enables and starts a unit, or disables and stops it.
func planUnit(ctx context.Context, p *plan, u derived.Unit, enable bool) {
	verb := "disable"
	runningVerb := "stop"
	if enable {
		verb = "enable"
		runningVerb = "start"
	}

	values := params{"unit": u.Name}

	var commands []string
	if !u.Fixed() {
		values["enabled"] = strconv.FormatBool(enable)

		if (u.FileState == "enabled") != enable {
			commands = append(commands, "systemctl "+verb+" "+u.Name)
		}
	}

	if p.host.Booted() {
		values["active"] = strconv.FormatBool(enable)

		if (u.Active == "active") != enable {
			commands = append(commands, "systemctl "+runningVerb+" "+u.Name)
		}
	}

	p.requireTools("systemctl")
	p.ensure(ctx, fmt.Sprintf("%s %s (%s)", verb, u.Name, strings.Join(commands, "; ")), "service", values)
}

// planHooks adds steps that run the overlay's state hooks, the programs that react to the overlay being enabled or
// disabled. They run only if that state or the hooks themselves have changed since the last successful run, and only on
// the live system, never under another --root.
func planHooks(p *plan, overlay *manifest.Manifest, state string) error {
	if !p.host.Live {
		return nil
	}

	hooks, problem := p.host.Glob(overlay.HookDir() + "/state.d/*")
	if problem != nil {
		return errors.New(problem.Reason)
	}

	hooks = slices.DeleteFunc(hooks, func(name string) bool {
		info, err := p.host.Files.Stat(name)
		notExecutable := err == nil && (info.IsDir() || info.Mode()&0o111 == 0)
		return !hookName.MatchString(path.Base(name)) || notExecutable
	})

	timeout := defaultHookTimeout
	if declared := overlay.Hooks.State; declared != nil {
		hooks = slices.Insert(hooks, 0, declared.Path)
		if declared.Timeout != nil {
			timeout = time.Duration(*declared.Timeout) * time.Second
		}
	}

	if len(hooks) == 0 {
		return nil
	}

	digest, err := digestHooks(p.host, overlay.HookDir(), hooks)
	if err != nil {
		return err
	}

	var last hookRecord
	content, _ := p.read(hookRecords + overlay.Name)
	// Ignore the error here. planHookRuns decodes the record again, and fails if a newer version of Keel wrote it.
	_ = hookFormat().Decode(overlay.Name, []byte(content), &last)

	var runs []drift.Step
	for _, hook := range hooks {
		run := p.command("run the state hook", timeout, hook, state)

		if last.State == "" {
			run = p.recording(run, host.UndoRecord{Irreversible: "the first run of " + hook})
		} else {
			run = p.undoneLastBy(run, hook, last.State)
		}

		runs = append(runs, run)
	}

	return planHookRuns(p, hookRecords+overlay.Name, hookRecord{State: state, Digest: digest}, runs)
}

// digestHooks checks that the hooks are safe to run, and returns a digest of their names and contents.
func digestHooks(insp observe.Inspector, dir string, hooks []string) (string, error) {
	digest := sha256.New()
	for _, hook := range hooks {
		if err := manifest.CheckHook(insp, dir, hook); err != nil {
			return "", err
		}

		info, content, err := insp.Files.Load(hook, true, 64<<20)
		if err != nil {
			return "", err
		}

		_, _ = fmt.Fprintf(digest, "%s %d\n%s", hook, info.Size(), content)
	}

	return fmt.Sprintf("sha256:%x", digest.Sum(nil)), nil
}

// A hookRecord describes the last successful run of the programs that react to an overlay being enabled or disabled.
// Keel uses it to decide whether they must run again.
type hookRecord struct {
	State  string `json:"state"`
	Digest string `json:"digest"` // of the names and contents of the hooks
}

func hookFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

// planHookRuns adds the steps that run an overlay's hooks, followed by a step that saves the hookRecord in the given
// file. It adds nothing if the file already holds the same record.
func planHookRuns(p *plan, file string, record hookRecord, runs []drift.Step) error {
	if content, exists := p.read(file); exists {
		var last hookRecord

		err := hookFormat().Decode(file, []byte(content), &last)
		if statefile.IsNewer(err) {
			return err
		}
		if err == nil && last == record {
			return nil
		}

		// Remove the old record first. Suppose that the hooks fail halfway and the user then reverts the spec: the old
		// record would match again, and the hooks would not run to restore the old state.
		p.changes = append(p.changes, p.ownChange("clear "+file, file, func(context.Context) error {
			return withTree(p.Env.Root, func(tree *host.Tree) error {
				return hookFormat().Remove(tree.Own(), file)
			})
		}))
	}

	save := p.ownChange("write "+file, file, func(ctx context.Context) error {
		// The record is world-readable, so that a dry run works without root.
		attr := host.Attr{Mode: new(fs.FileMode(0o644)), Parents: 0o755}

		return withTree(p.Env.Root, func(tree *host.Tree) error {
			return hookFormat().Save(ctx, tree.Own(), file, record, attr)
		})
	})

	p.changes = slices.Concat(p.changes, runs, []drift.Step{save})

	return nil
}

func planRecord(_ context.Context, p *plan) error {
	p.record(manifest.RecordFile, manifest.Record(p.spec))
	return nil
}
