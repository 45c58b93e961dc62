package watchdog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	// Unit is the systemd unit of an agent's watchdog. It exists only during an update.
	Unit = "keel-rollback.service"

	// ApplyUnit is the unit of the Apply watchdog. It is separate from Unit, because a command may run a health-checked
	// apply during a rollout.
	ApplyUnit = "keel-apply-rollback.service"

	// ConfirmUnit is the unit of the Confirm watchdog, which supervises a change that waits for keel confirm.
	ConfirmUnit = "keel-confirm-rollback.service"

	// KeepFile makes the Confirm watchdog keep its copy of the binary for the next change, if it exists. Writing that copy
	// is the largest cost of a small change, so create the file on a host where all changes await a confirmation.
	KeepFile = commandDir + "/keep-binary"

	// PollInterval is how often the state of a watchdog is checked.
	PollInterval = 250 * time.Millisecond
)

// unitTemplate is the unit file of a watchdog. At boot, ExecStartPre restores the files before any service reads them.
// Units are restarted only later, in ExecStart, because their jobs wait for the rest of the boot.
const unitTemplate = `# Installed by keel for the duration of one update.
[Unit]
Description=Keel rollback watchdog
DefaultDependencies=no
IgnoreOnIsolate=yes
RequiresMountsFor=/var/lib/keel
After=local-fs.target systemd-remount-fs.service
Before=sysinit.target network-pre.target shutdown.target
Conflicts=shutdown.target
StartLimitIntervalSec=0

[Service]
ExecStartPre=%[1]s rollback-watchdog --early %[2]s
ExecStart=%[1]s rollback-watchdog %[2]s
TimeoutStartSec=5min
Restart=on-failure
RestartSec=2
OOMScoreAdjust=-900
`

// A service is the systemd unit of a watchdog, with its copy of the binary.
type service struct {
	tree    *host.Tree
	run     command.Runner
	systemd systemd.Client
	name    string // the name of the watchdog
}

func (w *Watchdog) service() service {
	return service{tree: w.tree, run: w.run, systemd: w.systemd(), name: w.name}
}

// unit returns the name of the watchdog's unit.
func (s service) unit() string {
	switch s.name {
	case Apply:
		return ApplyUnit
	case Confirm:
		return ConfirmUnit
	default:
		return Unit
	}
}

func (s service) unitPath() string { return "/etc/systemd/system/" + s.unit() }

func (s service) wantsPath() string {
	return "/etc/systemd/system/sysinit.target.wants/" + s.unit()
}

func (s service) binaryPath() string {
	return "/var/lib/keel/" + strings.TrimSuffix(s.unit(), ".service")
}

func (s service) heartbeatFile() string {
	return "/run/keel/" + strings.TrimPrefix(path.Base(s.binaryPath()), "keel-") + "-heartbeat"
}

func (s service) installationFile() string { return s.heartbeatFile() + ".packages" }

// putBinary copies the running program to the watchdog's path, and reports whether another program was there.
func (s service) putBinary(ctx context.Context) (changed bool, err error) {
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		return false, err
	}
	defer self.Close() //nolint:errcheck // only read

	tree := s.tree
	if _, err := tree.Stat("/sys/fs/selinux/enforce"); err == nil { // SELinux does not let systemd execute var_lib_t
		tree = tree.WithLabels(func(string, fs.FileMode) (string, error) {
			return "system_u:object_r:bin_t:s0", nil
		})
	}

	return tree.Put(ctx, s.binaryPath(), self, host.Attr{Mode: new(fs.FileMode(0o700))})
}

func (s service) install(ctx context.Context) error {
	isNew, err := s.putBinary(ctx)
	if err != nil {
		return err
	}

	if isNew { // only for a clear message, because the start of the unit would fail too
		if _, err := s.run.Run(ctx, command.Cmd{Argv: []string{s.binaryPath(), "version"}, Query: true}); err != nil {
			return fmt.Errorf("programs in %s cannot run; mount it without noexec: %w", path.Dir(s.binaryPath()), err)
		}
	}

	wasUnknown := s.hasLoadState(ctx, "not-found")

	unit := strings.NewReader(fmt.Sprintf(unitTemplate, s.binaryPath(), s.name))
	if _, err := s.tree.Put(ctx, s.unitPath(), unit, host.Attr{Mode: new(fs.FileMode(0o644))}); err != nil {
		return err
	}

	if _, err := s.tree.Mkdir(path.Dir(s.wantsPath()), 0o755); err != nil {
		return err
	}

	if _, err := s.tree.Symlink(s.unitPath(), s.wantsPath()); err != nil {
		return err
	}

	if wasUnknown && s.hasLoadState(ctx, "loaded") {
		return nil
	}

	return s.systemd.DaemonReload(ctx)
}

// hasLoadState reports whether the unit is known to have the given LoadState. systemd loads a new unit when it is first
// asked about it, and forgets a stopped one. That usually saves a daemon-reload, which costs more than a small change.
func (s service) hasLoadState(ctx context.Context, want string) bool {
	units, _ := s.systemd.Show(ctx, "LoadState", s.unit()) // after an error, the caller reloads

	return units[s.unit()]["LoadState"] == want
}

func (s service) start(ctx context.Context) error {
	state, err := systemd.Verifier{}.Start(ctx, s.systemd, s.unit())
	if err == nil && !state.Active() {
		err = fmt.Errorf("the unit is %s", state.ActiveState)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", s.unit(), err)
	}

	return nil
}

func (s service) uninstall(ctx context.Context) error {
	files := []string{s.wantsPath(), s.unitPath(), s.heartbeatFile(), s.installationFile()}
	if _, err := s.tree.Lstat(KeepFile); err != nil || s.name != Confirm {
		files = append(files, s.binaryPath())
	}

	removed := false

	for _, file := range files {
		changed, err := s.tree.Remove(file)
		removed = removed || changed

		if err != nil {
			return err
		}
	}

	if !removed || s.hasLoadState(ctx, "not-found") {
		return nil
	}

	return s.systemd.DaemonReload(ctx)
}

// EnsureWatchdog installs and starts the watchdog unless it is running.
func (w *Watchdog) EnsureWatchdog(ctx context.Context) error {
	if state, err := w.systemd().State(ctx, w.service().unit()); err != nil || state.Active() {
		return err
	}
	if err := w.service().install(ctx); err != nil {
		return err
	}

	return w.service().start(ctx)
}

type watchdogSettings struct {
	Early bool `flag:"early" usage:"only restore the files of an aborted update, and exit"`
}

// Host returns the root to manage.
func (*watchdogSettings) Host() (root, execMode string) { return "/", command.Direct }

// Command returns the command that keel-rollback.service runs.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "rollback-watchdog",
		Hidden:  true,
		Args:    "NODECONFIG",
		Summary: "undo an update that the node agent does not confirm",
		Long: `Undo an update that the node agent does not confirm in time. The agent runs this
command as keel-rollback.service during each update of a NodeConfig with
spec.rollout. The unit is removed when the update is over. You do not need to
run this command yourself.`,
		Example: `  # As root, watch an update of the NodeConfig kubelet that is in progress
  keel rollback-watchdog kubelet`,
		Settings: func() any { return &watchdogSettings{} },
		Run:      runWatchdog,
	}
}

func runWatchdog(ctx context.Context, env plugin.Env, settings any) error {
	if len(env.Args) != 1 || !fs.ValidPath(env.Args[0]) || strings.Contains(env.Args[0], "/") {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify the name of one NodeConfig")}
	}

	if err := env.RequireRoot("root"); err != nil {
		return err
	}

	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // all writes are synced

	w := Open(tree, env, env.Args[0])

	err = w.watch(ctx, settings.(*watchdogSettings).Early, env.Log)
	if ctx.Err() == nil {
		return err
	}

	return nil
}

// watch supervises the update until it is committed or rolled back.
func (w *Watchdog) watch(ctx context.Context, early bool, log *slog.Logger) error {
	unit, err := w.tree.Read(w.service().unitPath(), maxFileSize)
	if err != nil || !strings.Contains(string(unit), " "+w.name+"\n") {
		log.Info("no update is in progress", "target", w.name)
		return nil
	}

	if err := w.CheckFormat(); err != nil {
		return err
	}

	return wait.Poll{Interval: PollInterval}.Until(ctx, func() (done bool, err error) {
		phase, err := w.Check(ctx)
		switch {
		case err != nil:
			return false, err
		case phase == Aborted:
			log.Warn("rolling back", "target", w.name, "cause", w.cause())
			return early, w.revert(ctx, early)
		case early, phase == Pending:
			return early, nil
		case phase == Reverted:
			log.Info("rollback finished", "target", w.name, "problems", w.Result().Problems)
		default:
			w.storedGroup().release(ctx)
		}

		return true, w.service().uninstall(ctx)
	})
}
