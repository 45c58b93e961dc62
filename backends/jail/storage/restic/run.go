package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/wait"
)

// ErrFailed is wrapped by the errors that mean that restic has failed or is not installed.
var ErrFailed = errors.New("restic has failed")

// ErrMissing matches the error if restic has reached the storage, but found no repository there.
var ErrMissing = errors.New("there is no repository")

// ErrLocked matches the error if another restic process has locked the repository.
var ErrLocked = errors.New("the repository is locked")

// InstallHint tells the user what to do if restic is not installed.
const InstallHint = "install the package restic, version 0.14 or later"

const (
	// interruptGrace is the time that an interrupted restic gets to remove its lock.
	interruptGrace = 10 * time.Second

	// maxOutput is the number of bytes of a command's output that are kept in memory.
	maxOutput = 32 << 20

	// Exit statuses of restic, and of the shell.
	exitIncomplete = 3
	exitNotFound   = 127
)

// launcher is a shell script that runs restic in the directory $0, and interrupts restic when the script's standard
// input ends. The input also ends when the agent dies. Otherwise restic would keep running while the next agent deletes
// the snapshot, and would store the remaining files as a backup.
const launcher = `cd "$0" || exit
exec 3<&0
(cat <&3; kill -INT 0) >/dev/null 2>&1 &
exec restic "$@" 3<&- </dev/null`

// A failure is an error from restic, with the exit status and error output if there are any.
type failure struct {
	status  int
	message string // redacted
	stderr  string
}

func (f *failure) Error() string { return fmt.Sprintf("%v: %s", ErrFailed, f.message) }

func (f *failure) Unwrap() error { return ErrFailed }

// openQuestion is what restic prints after any failure to open a repository, even a wrong key or a refused connection.
const openQuestion = "Is there a repository at the following location?"

// absence matches the messages with which the backends report that the config file or its bucket does not exist.
var absence = regexp.MustCompile(
	`(?i)(key|bucket|blob|container|repository|<config/>|file) does not exist|no such file|not ?found|[ (]404[:) ]`)

func (f *failure) Is(target error) bool {
	isMissing := says(f, openQuestion, openRetry) && absence.MatchString(f.stderr)

	return (target == ErrMissing && isMissing) || (target == ErrLocked && says(f, "repository is already locked"))
}

// says reports whether err is a failure whose error output contains one of the texts. Failures have to be recognized by
// their text, because restic before 0.17 exits with 1 whatever the cause.
func says(err error, texts ...string) bool {
	f, ok := errors.AsType[*failure](err)
	if !ok {
		return false
	}

	for _, text := range texts {
		if strings.Contains(f.stderr, text) {
			return true
		}
	}

	return false
}

// A limitedBuffer keeps the first maxOutput bytes, and discards the rest.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.data = append(b.data, p[:min(len(p), maxOutput-len(b.data))]...)

	return len(p), nil
}

// openRetry begins the line that restic 0.18 prints when it retries opening a repository. restic keeps retrying for 15
// minutes, even if the key is wrong or the bucket is missing.
const openRetry = "Stat(<config/>) returned error, retrying after "

// lostPack matches the line that restic before 0.17 prints when it retries reading a pack file that does not exist. It
// keeps retrying each file for most of a minute.
var lostPack = regexp.MustCompile(
	`Load\(<data/[0-9a-f]+>.* retrying after [0-9.]+s: .*((?i)does not exist|no such file|not ?found)`)

// An errorOutput collects the standard error of restic, and interrupts restic after repeated failures to open the
// repository, or to find a pack file.
type errorOutput struct {
	limitedBuffer

	interrupt func()
	isPatient bool   // see workDir
	cause     []byte // why restic was interrupted
}

func (e *errorOutput) Write(p []byte) (int, error) {
	const maxAttempts = 3 // three attempts take about four seconds

	n, err := e.limitedBuffer.Write(p)

	if _, last, found := bytes.Cut(p, []byte(openRetry)); found && bytes.Count(e.data, []byte(openRetry)) >= maxAttempts {
		line, _, _ := bytes.Cut(last, []byte("\n"))
		_, cause, _ := bytes.Cut(line, []byte(": "))

		e.cause = append([]byte("unable to open config file: "), cause...)
		e.interrupt()
	}

	// The pattern skips the first retries, whose delays are printed in milliseconds.
	if line := lostPack.Find(p); line != nil && !e.isPatient {
		e.cause = slices.Clone(line)
		e.interrupt()
	}

	return n, err
}

// A workDir describes the local data that one restic command may access, such as the directory to
// back up or to restore into. The zero value is for commands that only need the repository.
type workDir struct {
	path     string
	writable bool // restic may write to path; a local repository is then read-only

	isScratch bool // restic may write both to path and to a local repository
	isPatient bool // restic goes on after a pack file that is missing

	// liveSince is when the backup began, if a jail may delete files while restic reads them. Otherwise it is zero.
	liveSince time.Time

	extra string // a file to share in the root directory of the sandbox
	dump  Dump   // writes restic's standard input
}

// sandbox returns the sandbox for one run of restic, and the path of dir inside the sandbox.
func (r Repository) sandbox(dir workDir) (box confined.Sandbox, inside string) {
	box = r.base
	box.Network = r.Config.LocalPath() == ""

	// If a local repository is missing, let restic report that.
	if _, err := os.Stat(r.Config.LocalPath()); err == nil {
		box.Keep(r.Config.LocalPath(), !dir.writable)
	}

	if dir.extra != "" {
		box.AddToRoot(dir.extra)
	}

	switch {
	case dir.path == "":
		inside = "/"
	case dir.writable, dir.isScratch:
		inside = box.Write(dir.path)
	default:
		inside = box.Read(dir.path)
	}

	return box, inside
}

// cacheOption returns restic's command-line option for the cache. If the cache can be used and its disk has enough free
// space, cacheOption also shares the cache directory with the sandbox.
func (r Repository) cacheOption(box *confined.Sandbox) string {
	if r.Cache == "" || !confined.Isolates() {
		return "--no-cache"
	}

	_ = os.MkdirAll(r.Cache, 0o700) //nolint:forbidigo // as restic would; a failure shows below

	if free, err := volumefs.Available(r.Cache); err != nil || free < 2*storage.MinFreeSpace {
		return "--no-cache"
	}

	return "--cache-dir=" + box.Write(r.Cache)
}

// unreadBackup matches the warnings that restic 0.14 to 0.18 print for a backup that they cannot read.
var unreadBackup = regexp.MustCompile(`(?m)could not load snapshot|^Ignoring `)

// stream runs restic once, and copies its standard output to the given writer.
func (r Repository) stream(ctx context.Context, dir workDir, out io.Writer, args ...string) (err error) {
	if err := checkSFTP(); err != nil && r.Config.sftp != nil {
		return err
	}

	wanted, interrupt := context.WithCancel(ctx)
	defer interrupt()

	input, lifeline := io.Pipe()
	defer lifeline.Close() //nolint:errcheck // closing an io.Pipe cannot fail

	running, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()

	stop := context.AfterFunc(wanted, func() {
		_ = lifeline.Close()
		_ = wait.Sleep(running, interruptGrace) // returns early if restic exits

		kill()
	})
	defer stop()

	stderr := errorOutput{interrupt: interrupt, isPatient: dir.isPatient}

	box, inside := r.sandbox(dir)

	script := launcher
	streams := command.Streams{In: input, Out: out, Err: &stderr}

	if dir.dump != nil {
		feeder, feedErr := feed(ctx, dir.dump, lifeline)
		if feedErr != nil {
			return feedErr
		}
		defer func() { err = cmp.Or(feeder.end(), err) }()

		script = dumpLauncher
		streams.Extra = feeder.pipe
	}

	if r.Config.sftp != nil {
		script = sftpLauncher + script
	}

	argv := append(confined.Limited("/bin/sh", "-c", script, inside, r.cacheOption(&box)), args...)

	// --time takes no zone, and a local time is ambiguous when daylight saving time ends.
	cmd := command.Cmd{Argv: argv, Env: append(r.Config.environment(), "TZ=UTC")}

	status, err := box.Attach(running, cmd, streams)

	// restic omits the backups that it cannot read from the list, and still exits with 0.
	isPartial := slices.Contains(args, "snapshots") && unreadBackup.Match(stderr.data)

	switch {
	case err == nil && status == 0 && !isPartial:
		return nil
	case stderr.cause != nil:
		return &failure{status: 1, message: r.summary(stderr.cause), stderr: string(stderr.data)}
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return &failure{message: "it has timed out: " + r.summary(stderr.data)}
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return fmt.Errorf("%w: %w", ErrFailed, errors.Unwrap(err)) // without the launcher's text
	case bytes.Contains(stderr.data, []byte("runtime: out of memory")):
		return &failure{status: status, message: fmt.Sprintf("it needs more than %d MiB of memory: "+
			"use more volumes or repositories", confined.MaxMemory()>>20)}
	case status == exitNotFound:
		return &failure{status: status, message: "it is not installed: " + InstallHint}
	}

	return &failure{status: status, message: r.summary(stderr.data), stderr: string(stderr.data)}
}

// summary reduces restic's error output to one redacted line, starting at the last fatal error.
func (r Repository) summary(stderr []byte) string {
	const maxLength = 500

	stderr = decodeMessages(stderr)

	// restic only says that the connection has ended.
	if bytes.Contains(stderr, []byte("Host key verification failed")) {
		return "the server's key is not the one in " + hostKeyKey + ": find out why it has changed before you replace it"
	}

	if bytes.Contains(stderr, []byte("Permission denied (")) {
		return "the server has refused " + privateKeyKey + ": add its public key to the user's authorized_keys"
	}

	// Earlier lines are retries, and a stack trace may follow.
	if fatal := bytes.LastIndex(stderr, []byte("Fatal:")); fatal >= 0 {
		stderr = stderr[fatal+len("Fatal:"):]
	}

	stderr, _, _ = bytes.Cut(stderr, []byte(openQuestion))

	text := strings.Join(strings.Fields(r.Config.redact(string(stderr))), " ")

	return document.Printable(document.Cut(text, maxLength))
}

// decodeMessages replaces each JSON line that restic 0.18 prints with its message text. JSON escapes would otherwise
// keep redact from recognizing the values of the Secret.
func decodeMessages(stderr []byte) (decoded []byte) {
	for line := range bytes.Lines(stderr) {
		var entry struct {
			Message string `json:"message"`
			Error   struct {
				Message string `json:"message"`
			} `json:"error"`
		}

		_ = json.Unmarshal(line, &entry) // other lines stay as they are

		if text := entry.Message + entry.Error.Message; text != "" {
			line = []byte(text + "\n")
		}

		decoded = append(decoded, line...)
	}

	return decoded
}

// run runs restic, and returns its standard output. If the repository is locked, run removes the locks of dead
// processes and tries once more.
func (r Repository) run(ctx context.Context, dir workDir, args ...string) ([]byte, error) {
	var out limitedBuffer

	err := r.stream(ctx, dir, &out, args...)
	if errors.Is(err, ErrLocked) && r.stream(ctx, workDir{}, io.Discard, r.unlocking(err)...) == nil {
		out.data = nil
		err = r.stream(ctx, dir, &out, args...)
	}

	if len(out.data) >= maxOutput {
		return nil, &failure{message: "its output is too large"}
	}

	return out.data, err
}

// unlocking returns the arguments of the "restic unlock" command to run after the error locked.
// Normally that removes only stale locks. If the error names an exclusive lock of a host that was
// declared permanently gone, it removes all locks. That is safe, because no other lock can exist
// beside an exclusive one.
func (r Repository) unlocking(locked error) []string {
	for _, lost := range r.LostHosts {
		if says(locked, "locked exclusively by") && says(locked, " on "+lost+" by ") {
			return []string{"unlock", "--remove-all"}
		}
	}

	return []string{"unlock"}
}
