// Package supervisor starts the commands of jails, and records their output and exit status. The parent of each command
// is a small shell script, supervise.sh, instead of the agent. The command therefore keeps running, and its results are
// still recorded, when the agent exits.
//
// The drivers start commands through a [Supervisor], and read the state of each as a [Run]. The agent serves keel logs
// with [Supervisor.CopyOutput].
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
//	output, output.1                  the output of all commands of the jail; see package logfile
//	last/pid, last/parent, last/exit  the Run of the last command; each is a symlink whose target is a number
//
// It is safe for concurrent use, as long as concurrent calls are for different jails.
type Supervisor struct {
	path  string
	files *host.Tree
	self  string // the path of this executable, which also serves as the log writer
}

// layoutFile records the version of the directory's layout, because the symlinks and logs have no place for a version.
const layoutFile = "layout.json"

func layoutFormat() statefile.Format { return statefile.Format{Version: 1} }

// Open returns a Supervisor for the directory at path, which must be absolute. The directory must exist, and only the
// agent may have access to it. Open fails if a later release of Keel has given the directory a newer layout.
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

// checkLayout fails if the layout file has a newer version. It writes the file if it is missing or corrupt.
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

// Close closes the directory. The commands keep running.
func (sup *Supervisor) Close() error { return sup.files.Close() }

// A Run is the state of the command that a jail started last: its process ID, its start time and its exit status.
type Run struct {
	PID     int       // 0 if unknown; if Exit is nil, the process may still have exited without a record
	Started time.Time // zero if unknown
	Exit    *int      // 128 plus the signal's number after a signal; nil if still running, or unknown
	Parent  int       // the process ID of the supervising shell, which exits after it has recorded Exit
	Err     error     // set if the record is unreadable
}

// List returns the last command of each jail that has had one, by jail name.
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

// Last returns the last command of a jail, or the zero Run if there is none.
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
	if errors.Is(err, fs.ErrNotExist) { // the record has just been cleared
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

// number reads a number that is stored as the target of a symlink. The second result is false if the symlink does not
// exist.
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

// startTimeout limits how long Start waits for the process ID of a command.
const startTimeout = 30 * time.Second

// Start starts a command, and returns once its process ID is recorded. The jail's previous command must have exited.
// Start removes the record of that command, and cancels any earlier Start that was interrupted before it recorded a
// process ID.
//
// A program that does not exist is not an error here. It results in the exit status 127 and a message in the output.
func (sup *Supervisor) Start(ctx context.Context, name string, argv []string, detach Detach) error {
	return sup.start(ctx, name, sup.self, argv, detach)
}

// StartRuntime is like Start, for a container runtime that may exit as soon as it has started the actual process, as
// runc run --detach does. The runtime must write the ID of that process to pidFile, and the exit status of that process
// is recorded. StartRuntime works only on Linux.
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
		return fmt.Errorf("create the pipe for the command's output: %w", err)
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
			err = fmt.Errorf("the command's process ID could not be recorded: see the end of %s/%s/output",
				sup.path, name)
		}

		return run.PID != 0, err
	})
	if err != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("wait for the command's process ID: %w", err)
	}

	return err
}

// noProcess is stored in place of a process ID if a command's start was cancelled before the
// command ran.
const noProcess = 0

// CancelStart cancels a launch of the named jail's command that is still pending in the background
// after an interrupted Start. It does not affect a command that is already running; use Last to
// find that one.
func (sup *Supervisor) CancelStart(name string) error {
	// The script runs the command only if it can create the pid symlink itself, so create the link first. Last ignores
	// the exit status of a start that was cancelled in this way.
	linkErr := syscall.Symlink(strconv.Itoa(noProcess), sup.path+pathOf(name, "pid"))

	// The script also needs its FIFO. Removing the FIFO stops the script even if there was no space for the link, or if
	// Clear removes the link later.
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

// removePipe removes the FIFO that Start created for the named jail, which makes a pending launch
// fail. A command that is already running is unaffected.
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

// Clear removes the record of a jail's last command, but keeps the output.
func (sup *Supervisor) Clear(name string) error { return sup.remove("/" + name + "/last") }

// Forget removes the record and the output of a jail. The jail's command must have exited.
func (sup *Supervisor) Forget(name string) error { return sup.remove("/" + name) }

// remove removes a directory with its content. It makes four attempts, because the script that supervises the command
// may still be creating its three symlinks there. Each new symlink can make one attempt fail.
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
