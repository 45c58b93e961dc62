// Package supervisor runs the commands of jails. A small shell script is the parent of each, so
// command, exit status and output survive the agent.
package supervisor

import (
	"context"
	"crypto/rand"
	_ "embed" // for supervise.sh
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/supervisor/logfile"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

//go:embed supervise.sh
var supervise string

// A Supervisor starts the commands of jails, and keeps their output and exit status in a directory for each jail:
//
//	output, output.1   of all its commands; see package logfile
//	last/pid, last/exit of the last command; their values are the texts of symlinks
//
// It is safe for concurrent use, but for two calls for one jail.
type Supervisor struct {
	path  string
	files *host.Tree
	self  string // this program, which also writes the logs
}

// layoutFile holds the version of the directory's layout, because symlinks and output cannot have one.
const layoutFile = "layout.json"

func layoutFormat() statefile.Format { return statefile.Format{Version: 1} }

// Open returns a Supervisor for an existing directory that only the agent can access. The
// path must be absolute. It refuses a directory that a later release has used.
func Open(ctx context.Context, path string) (*Supervisor, error) {
	if err := checkLayout(ctx, path+"/"+layoutFile); err != nil {
		return nil, err
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	files, err := host.OpenTree(path)
	if err != nil {
		return nil, err
	}

	return &Supervisor{path: path, files: files, self: self}, nil
}

// checkLayout checks the version of the layout, and records it in a new directory.
func checkLayout(ctx context.Context, file string) error {
	var layout struct{}

	err := layoutFormat().LoadFile(file, &layout)
	if !statefile.IsMissing(err) && !statefile.IsCorrupt(err) {
		return err
	}

	err = layoutFormat().SaveFile(ctx, file, layout)
	if host.IsNoSpace(err) {
		return nil // the agent must start, so that an operator can delete the jail that has filled the disk
	}

	return err
}

// jails returns the names of the jails that have a directory.
func (sup *Supervisor) jails() ([]string, error) {
	names, err := sup.files.List("/")

	return slices.DeleteFunc(names, func(name string) bool { return name == layoutFile }), err
}

// Close closes the directory. The commands go on.
func (sup *Supervisor) Close() error { return sup.files.Close() }

// A Run is the state of the command that a jail started last: its process ID, its start time and its exit status.
type Run struct {
	PID     int       // 0: unknown. The process may have exited without a recorded status
	Started time.Time // zero: unknown
	Exit    *int      // 128 plus the signal's number after a signal; nil: running, or unknown
	Parent  int       // the supervising shell, which exits after it has recorded Exit
	Err     error     // set if the record is unreadable
}

// List returns the last command of each jail that had one.
func (sup *Supervisor) List() (map[string]Run, error) {
	names, err := sup.jails()
	if err != nil {
		return nil, err
	}

	runs := make(map[string]Run, len(names))
	for _, name := range names {
		run, err := sup.Last(name)
		run.Err = err
		if err != nil || !run.Started.IsZero() {
			runs[name] = run
		}
	}

	return runs, nil
}

// Last returns the last command of a jail, or the zero Run.
func (sup *Supervisor) Last(name string) (run Run, err error) {
	exit, there, err := sup.number(name, "exit")
	if err != nil {
		return run, err
	}
	if there {
		run.Exit = &exit
	}

	run.PID, there, err = sup.number(name, "pid")
	if err != nil || !there {
		return run, err
	}

	if run.PID == noProcess {
		return Run{}, nil
	}

	info, err := sup.files.Lstat(pathOf(name, "pid"))
	if errors.Is(err, fs.ErrNotExist) { // removed just now
		return Run{}, nil
	}
	if err != nil {
		return run, err
	}

	run.Started = info.ModTime()
	run.Parent, _, err = sup.number(name, "parent")
	return run, err
}

func pathOf(name, file string) string { return "/" + name + "/last/" + file }

// number returns the number that is the text of a symlink.
func (sup *Supervisor) number(name, file string) (n int, there bool, err error) {
	text, err := sup.files.Readlink(pathOf(name, file))
	if host.IsMissing(err) {
		return 0, false, nil
	}
	if err == nil {
		n, err = strconv.Atoi(text)
	}

	return n, err == nil, err
}

// startTimeout limits how long a command may take to begin.
const startTimeout = 30 * time.Second

// Start starts a command and returns when its process ID is recorded. Whatever ran before
// must have exited; its record is removed. A start that was interrupted before its process
// ID was recorded has no effect any more. A command that does not exist has the exit status
// 127 and a message in its output.
func (sup *Supervisor) Start(ctx context.Context, name string, argv []string, detach Detach) error {
	return sup.start(ctx, name, sup.self, argv, detach)
}

// StartRuntime is Start for a command that may exit once it has started the actual process, as runc run --detach does.
// The exit status is that of the process whose ID it writes to pidFile. It needs Linux.
func (sup *Supervisor) StartRuntime(ctx context.Context, name, pidFile string, argv []string, detach Detach) error {
	monitor := []string{"env", "GOMAXPROCS=1", sup.self, logfile.MonitorArgument, sup.path + "/" + name + "/output", pidFile}

	return sup.start(ctx, name, "", append(monitor, argv...), detach)
}

// Detach runs a command in the background, in a session of its own: daemon -f on FreeBSD, setsid -f on Linux.
type Detach = func(ctx context.Context, argv []string) error

func (sup *Supervisor) start(ctx context.Context, name, writer string, argv []string, detach Detach) error {
	if err := sup.Clear(name); err != nil {
		return err
	}

	if _, err := sup.files.Mkdir("/"+name+"/last", 0o700); err != nil {
		return err
	}

	start := rand.Text()
	if err := syscall.Mkfifo(sup.path+pathOf(name, start), 0o600); err != nil {
		return fmt.Errorf("create the pipe for its output: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	parent := []string{"/bin/sh", "-c", supervise, "keel-run", sup.path + "/" + name + "/last", start, writer}
	if err := detach(ctx, append(parent, argv...)); err != nil {
		return err
	}

	err := wait.Poll{Interval: 5 * time.Millisecond}.Until(ctx, func() (bool, error) {
		run, err := sup.Last(name)
		if err == nil && run.PID == 0 && run.Exit != nil {
			err = fmt.Errorf("its process ID could not be recorded: see the end of %s/%s/output", sup.path, name)
		}

		return run.PID != 0, err
	})
	if err != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("wait for its process ID: %w", err)
	}

	return err
}

// noProcess is the recorded process ID of a start that was cancelled.
const noProcess = 0

// CancelStart keeps an interrupted Start from running its command later. If the command has begun, nothing
// changes. So what Last returns afterwards is the only command that the caller has to end.
func (sup *Supervisor) CancelStart(name string) error {
	// The script runs the command only if it can create this link itself. Its failure then is no exit status.
	linkErr := syscall.Symlink(strconv.Itoa(noProcess), sup.path+pathOf(name, "pid"))

	// It also needs its pipe. That stops it if there was no space for the link, or once Clear has removed it.
	pipeErr := sup.removePipe(name)

	for _, err := range []error{linkErr, pipeErr} {
		switch {
		case err == nil, errors.Is(err, fs.ErrExist), host.IsMissing(err):
		case host.IsNoSpace(err), host.IsReadOnly(err): // the script cannot write either, and a jail must still stop
		default:
			return fmt.Errorf("cancel an interrupted start: %w", err)
		}
	}

	return nil
}

// removePipe removes the FIFO of the last Start. A command that has begun keeps it open.
func (sup *Supervisor) removePipe(name string) error {
	entries, err := os.ReadDir(sup.path + pathOf(name, ""))
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if entry.Type() == fs.ModeNamedPipe {
			_, err := sup.files.Remove(pathOf(name, entry.Name()))

			return err
		}
	}

	return nil
}

// Clear removes the record of the last command, but not its output.
func (sup *Supervisor) Clear(name string) error { return sup.remove("/" + name + "/last") }

// Forget removes everything of a jail whose command has exited.
func (sup *Supervisor) Forget(name string) error { return sup.remove("/" + name) }

// remove removes a directory with its content. A supervisor may still add its three
// records, each of which can make one attempt fail.
func (sup *Supervisor) remove(dir string) (err error) {
	for range 4 {
		err = sup.empty(dir)
		if host.IsMissing(err) {
			return nil
		}
		if err == nil {
			_, err = sup.files.Remove(dir)
		}
		if err == nil {
			return nil
		}
	}

	return err
}

// empty removes the content of a directory.
func (sup *Supervisor) empty(dir string) error {
	names, err := sup.files.List(dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		path := dir + "/" + name
		info, err := sup.files.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case info.IsDir():
			err = sup.remove(path)
		default:
			_, err = sup.files.Remove(path)
		}

		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}
