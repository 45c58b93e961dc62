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
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// ErrFailed is wrapped by the error of a restic that has run, or is not installed.
var ErrFailed = errors.New("restic has failed")

// ErrMissing matches the failure of a restic that has reached the storage, and found no repository there.
var ErrMissing = errors.New("there is no repository")

// ErrLocked matches the failure of a restic that another one keeps out of the repository.
var ErrLocked = errors.New("the repository is locked")

// InstallHint is the remedy if the host has no restic.
const InstallHint = "install the package restic, version 0.14 or later"

const (
	// interruptGrace is the time that an interrupted restic gets to remove its lock.
	interruptGrace = 10 * time.Second

	// maxOutput limits what is kept of a command's output.
	maxOutput = 32 << 20

	// Exit statuses of restic, and of the shell.
	exitIncomplete = 3
	exitNotFound   = 127
)

// launcher runs restic in the directory $0, and interrupts it when its input ends. That happens when the
// agent dies too: restic would otherwise store what is left of a snapshot that the next agent removes.
const launcher = `cd "$0" || exit
exec 3<&0
(cat <&3; kill -INT 0) >/dev/null 2>&1 &
exec restic "$@" 3<&- </dev/null`

// A failure is an exit status of restic.
type failure struct {
	status  int
	message string // redacted
	stderr  string
}

func (f *failure) Error() string { return fmt.Sprintf("%v: %s", ErrFailed, f.message) }

func (f *failure) Unwrap() error { return ErrFailed }

// openQuestion follows any failure to open a repository, also a wrong key or a refused connection.
const openQuestion = "Is there a repository at the following location?"

// absence matches how the backends say that the configuration or its bucket is not there.
var absence = regexp.MustCompile(
	`(?i)(key|bucket|blob|container|repository|<config/>) does not exist|no such file|not ?found|[ (]404[:) ]`)

func (f *failure) Is(target error) bool {
	isMissing := says(f, openQuestion, openRetry) && absence.MatchString(f.stderr)

	return (target == ErrMissing && isMissing) || (target == ErrLocked && says(f, "repository is already locked"))
}

// says reports whether restic has failed with one of the texts. Before 0.17, its exit status is always 1.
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

// A limitedBuffer drops what exceeds maxOutput.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.data = append(b.data, p[:min(len(p), maxOutput-len(b.data))]...)

	return len(p), nil
}

// openRetry begins the line with which restic 0.18 tries again to open a repository. It goes on for 15 minutes, even
// if the key is wrong or the bucket is missing.
const openRetry = "Stat(<config/>) returned error, retrying after "

// An errorOutput keeps the messages of restic, and interrupts it if it keeps failing to open the repository.
type errorOutput struct {
	limitedBuffer

	interrupt func()
	openErr   []byte // why it was interrupted
}

func (e *errorOutput) Write(p []byte) (int, error) {
	const maxAttempts = 3 // which take about four seconds

	n, err := e.limitedBuffer.Write(p)

	if _, last, found := bytes.Cut(p, []byte(openRetry)); found && bytes.Count(e.data, []byte(openRetry)) >= maxAttempts {
		line, _, _ := bytes.Cut(last, []byte("\n"))
		_, cause, _ := bytes.Cut(line, []byte(": "))

		e.openErr = append([]byte("unable to open config file: "), cause...)
		e.interrupt()
	}

	return n, err
}

// A workDir is the directory in which restic runs, and all that it gets besides its repository. The zero value is none.
type workDir struct {
	path     string
	writable bool // the repository is then read-only

	extra string // a file that it gets in its root directory
	dump  Dump   // writes its standard input
}

// sandbox also returns the path of the directory in it.
func (r Repository) sandbox(dir workDir) (box confined.Sandbox, inside string) {
	box = r.base
	box.Network = r.Config.LocalPath() == ""

	// restic reports one that is missing.
	if _, err := os.Stat(r.Config.LocalPath()); err == nil {
		box.Keep(r.Config.LocalPath(), !dir.writable)
	}

	if dir.extra != "" {
		box.AddToRoot(dir.extra)
	}

	switch {
	case dir.path == "":
		inside = "/"
	case dir.writable:
		inside = box.Write(dir.path)
	default:
		inside = box.Read(dir.path)
	}

	return box, inside
}

// cacheOption shares the cache, if there is room for it.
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

// unreadBackup matches the warnings of restic 0.14 to 0.18.
var unreadBackup = regexp.MustCompile(`(?m)could not load snapshot|^Ignoring `)

// stream runs restic once.
func (r Repository) stream(ctx context.Context, dir workDir, out io.Writer, args ...string) (err error) {
	wanted, interrupt := context.WithCancel(ctx)
	defer interrupt()

	input, lifeline := io.Pipe()
	defer lifeline.Close() //nolint:errcheck // it cannot fail

	running, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()

	stop := context.AfterFunc(wanted, func() {
		_ = lifeline.Close()
		_ = wait.Sleep(running, interruptGrace) // it ends with the program

		kill()
	})
	defer stop()

	stderr := errorOutput{interrupt: interrupt}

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

	argv := append(confined.Limited("/bin/sh", "-c", script, inside, r.cacheOption(&box)), args...)

	// --time takes no zone, and a local time is ambiguous when daylight saving time ends.
	cmd := command.Cmd{Argv: argv, Env: append(r.Config.environment(), "TZ=UTC")}

	status, err := box.Attach(running, cmd, streams)

	// restic leaves out the backups that it cannot read, and succeeds.
	isPartial := slices.Contains(args, "snapshots") && unreadBackup.Match(stderr.data)

	switch {
	case err == nil && status == 0 && !isPartial:
		return nil
	case stderr.openErr != nil:
		return &failure{status: 1, message: r.summary(stderr.openErr), stderr: string(stderr.data)}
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

// summary returns the end of restic's messages in one line.
func (r Repository) summary(stderr []byte) string {
	const maxLength = 500

	stderr = decodeMessages(stderr)

	// Earlier lines are retries, and a stack trace may follow.
	if fatal := bytes.LastIndex(stderr, []byte("Fatal:")); fatal >= 0 {
		stderr = stderr[fatal+len("Fatal:"):]
	}

	stderr, _, _ = bytes.Cut(stderr, []byte(openQuestion))

	text := strings.Join(strings.Fields(r.Config.redact(string(stderr))), " ")

	return document.Printable(document.Cut(text, maxLength))
}

// decodeMessages replaces the lines of JSON that restic 0.18 prints with their text. Their escapes would hide the
// values of a Secret from the redaction.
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

// run returns the output of restic. It removes the locks of dead processes if those are in the way.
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

// unlocking returns the command that removes a lock, if its holder is known to be gone. Beside an exclusive lock there
// are no others, so all can then be removed.
func (r Repository) unlocking(locked error) []string {
	for _, lost := range r.LostHosts {
		if says(locked, "locked exclusively by") && says(locked, " on "+lost+" by ") {
			return []string{"unlock", "--remove-all"}
		}
	}

	return []string{"unlock"}
}
