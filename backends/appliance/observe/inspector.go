// Package observe provides the types for reading the actual state of an appliance.
//
// A [Reader] reads one part of the instance spec, such as the host name, and returns a [Reading] for each field. An
// [Inspector] gives the reader read-only access to the host's files and commands. The host is either the live system or
// an offline root, such as a mounted image, on which no commands run.
//
// A reader interprets a configuration file as the program that uses the file does, such as sshd_config as sshd would.
// If that program would reject the file, or would read another value than the spec declares, the field must never be
// reported as the same. If the reader cannot tell what the program would do, the field is unknown.
//
// The readers themselves are in the subpackages database, network, system and tls. Package appliance runs the same
// readers for diff, inspect and apply.
package observe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// HostsFile is the static table of host names.
const HostsFile = "/etc/hosts"

const (
	// File size limits in bytes. /etc/hosts may hold large block lists.
	maxFile  = 1 << 20
	maxHosts = 16 << 20
	// DefaultTimeout is the time limit for commands that normally return immediately.
	DefaultTimeout = 10 * time.Second
	// maxLinks stops ResolveLinks in a symlink loop. After this many path components, it follows no more symlinks.
	maxLinks = 40
)

// FS is the read-only file access that an Inspector needs. It is a subset of the methods of host.View.
type FS interface {
	Read(path string, max int64) ([]byte, error)
	Load(path string, follow bool, max int64) (host.Info, []byte, error)
	List(path string) ([]string, error)
	Readlink(path string) (string, error)
	Stat(path string) (host.Info, error)
	Lstat(path string) (host.Info, error)
}

// TextFS is an FS whose Read method refuses a file that contains a NUL byte, which a power failure can leave behind.
type TextFS struct {
	*host.View
	// Staged holds content, by path, that Read returns instead of the file on disk. See Inspector.Staged.
	Staged map[string]string
}

func (t TextFS) Read(path string, max int64) ([]byte, error) {
	if content, ok := t.Staged[path]; ok {
		return []byte(content), nil
	}

	data, err := t.View.Read(path, max)
	if bytes.IndexByte(data, 0) >= 0 {
		return nil, errors.New("the file contains NUL bytes: it is damaged, or not text")
	}

	return data, err
}

// An Inspector gives readers read-only access to the files below a root directory. On the live system, it also runs
// commands that query the system's state. Call Open before reading files.
type Inspector struct {
	Root  string // the absolute path of the root directory
	Live  bool   // set if Root is "/", the running system
	Files FS
	Run   command.Runner
	Now   func() time.Time
	// Spec is the desired state, or nil during inspect. Readers use the spec only to choose among equally valid
	// observations, such as which of two database servers to query.
	Spec *apispec.Spec
	// Staged holds the content, by path, of the files that a dry run would have written so far. Reads return this
	// content, so later steps are planned as if the earlier steps had run.
	Staged map[string]string
}

// NewInspector returns an Inspector for the host at env.Root. The Inspector caches the results of commands, so a
// repeated query does not see later changes to the host.
func NewInspector(env plugin.Env) Inspector {
	root := path.Clean(env.Root)
	insp := Inspector{Root: root, Live: root == "/", Now: env.Now}
	if insp.Live {
		insp.Run = command.NewReadOnly(command.NewCache(env.Run))
	}

	return insp
}

// Content is the text of a file or the output of a command. If the text is unavailable, the Problem field says why.
type Content struct {
	Source  string // for messages: the file's path including the root, or the command line
	Text    string // valid UTF-8
	Problem *drift.Unknown
}

// OK reports whether the read succeeded.
func (c Content) OK() bool { return c.Problem == nil }

// Absent reports whether the file or command is known not to exist, as opposed to being unreadable.
func (c Content) Absent() bool {
	return c.Problem != nil && c.Problem.Kind == drift.Absent
}

// DisplayPath prefixes a path with the inspected root directory, for use in messages.
func (insp Inspector) DisplayPath(name string) string { return path.Join(insp.Root, name) }

// ReadFile reads a text file of the host, given its path relative to the root. Invalid UTF-8 is replaced with U+FFFD.
// If the file is missing, too large or unreadable, the result's Problem is set.
func (insp Inspector) ReadFile(name string) Content {
	file := Content{Source: insp.DisplayPath(name)}
	limit := int64(maxFile)
	if name == HostsFile {
		limit = maxHosts
	}

	data, err := insp.Files.Read(name, limit)
	switch {
	case err == nil:
		file.Text = strings.ToValidUTF8(string(data), "\uFFFD")
	case host.IsMissing(err):
		file.Problem = insp.missing(name)
	default:
		file.Problem = ReadError(file.Source, err)
	}

	return file
}

// ReadExact returns the unmodified content of a file of at most limit bytes. Unlike ReadFile, it accepts files that are
// not text.
func (insp Inspector) ReadExact(name string, limit int64) (string, error) {
	read := insp.Files.Read
	if _, staged := insp.Staged[name]; !staged {
		if text, ok := insp.Files.(TextFS); ok {
			read = text.View.Read
		}
	}

	data, err := read(name, limit)
	return string(data), err
}

// Exists reports whether at least one of the paths exists. Symlinks are not followed, so a dangling symlink exists.
// Exists does not open the file, and is therefore safe to use on secrets.
func (insp Inspector) Exists(names ...string) (bool, *drift.Unknown) {
	for _, name := range names {
		_, err := insp.Files.Lstat(name)
		switch {
		case err == nil:
			return true, nil
		case !host.IsMissing(err):
			return false, ReadError(insp.DisplayPath(name), err)
		}
	}

	return false, nil
}

// missing returns the problem to report for a file that does not exist. The kind is normally drift.Absent. If the root
// is not the running system and the path is a symlink into /run, the kind is drift.Offline, because the target may be
// created at boot.
func (insp Inspector) missing(name string) *drift.Unknown {
	target := insp.ResolveLinks(name)
	switch {
	case target == name:
		return &drift.Unknown{Kind: drift.Absent, Reason: insp.DisplayPath(name) + " not present"}
	case insp.Live || !strings.HasPrefix(target, "/run/"):
		return Unknownf(drift.Absent, "%s links to %s: not present", insp.DisplayPath(name), target)
	}

	return Unknownf(drift.Offline, "%s links to %s, which is written at run time: not present",
		insp.DisplayPath(name), target)
}

// ResolveLinks resolves the symlinks in a path as far as possible. The resulting path need not exist.
func (insp Inspector) ResolveLinks(name string) string {
	at := "/"
	todo := strings.Split(name, "/")
	for links := 0; len(todo) > 0; {
		next := path.Join(at, todo[0])
		todo = todo[1:]
		target, err := insp.Files.Readlink(next)

		links++
		if err != nil || target == "" || links > maxLinks {
			at = next
			continue
		}

		if path.IsAbs(target) {
			at = "/"
		}

		todo = append(strings.Split(target, "/"), todo...)
	}

	return at
}

// Query runs a read-only command with DefaultTimeout, and returns the command's output. A non-zero exit status is
// reported as a problem of kind drift.Malformed. If the root is not the running system, Query runs nothing and reports
// a problem of kind drift.Offline.
func (insp Inspector) Query(ctx context.Context, argv ...string) Content {
	return insp.QueryTimeout(ctx, DefaultTimeout, argv...)
}

// QueryTimeout is Query with a custom timeout.
func (insp Inspector) QueryTimeout(ctx context.Context, limit time.Duration, argv ...string) Content {
	result := Content{Source: strings.Join(argv, " ")}
	if !insp.Live {
		result.Problem = Unknownf(drift.Offline, "%s not run: the root is not the live system", result.Source)
		return result
	}

	out, err := insp.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: limit})
	exit, exited := errors.AsType[*command.ExitError](err)

	switch {
	case err == nil:
		result.Text = strings.ToValidUTF8(string(out), "\uFFFD")
	case errors.Is(err, context.DeadlineExceeded):
		result.Problem = Unknownf(drift.Timeout, "%s timed out after %v", result.Source, limit)
	case exited:
		result.Problem = Unknownf(drift.Malformed, "%s exited %d", result.Source, exit.Code)
	default:
		result.Problem = Unknownf(drift.UnknownFrom(err).Kind, "%s failed: %s", result.Source, cause(err))
	}

	return result
}

// ReadError converts a read error to the drift.Unknown that explains why a field has no value. The source argument
// names what was being read.
func ReadError(source string, err error) *drift.Unknown {
	u := drift.UnknownFrom(err)
	switch u.Kind {
	case drift.Absent:
		u.Reason = source + " not present"
	case drift.Permission:
		u.Reason = source + " permission denied (root only)"
	case drift.Timeout:
		u.Reason = source + " not read: " + cause(err)
	default:
		u.Reason = source + " not readable: " + cause(err)
	}

	return &u
}

// cause returns the text of the error that err wraps, or of err itself if it wraps none. This removes the operation and
// the path, which the caller's message already names.
func cause(err error) string {
	if inner := errors.Unwrap(err); inner != nil {
		return inner.Error()
	}
	return err.Error()
}

// UnexpectedOutput returns the Unknown for command output that cannot be parsed.
func UnexpectedOutput(result Content) *drift.Unknown {
	return &drift.Unknown{Kind: drift.Malformed, Reason: result.Source + " returned unexpected output"}
}

// Unknownf returns an Unknown with a formatted reason.
func Unknownf(kind, format string, args ...any) *drift.Unknown {
	return &drift.Unknown{Kind: kind, Reason: fmt.Sprintf(format, args...)}
}

// Failed reports whether the file or command exists, but its text could not be read.
func (c Content) Failed() bool { return !c.OK() && !c.Absent() }

// Open opens the root directory, and returns a copy of insp whose Files field reads from that directory. The caller
// must call the returned function when it has finished reading.
func (insp Inspector) Open() (opened Inspector, release func(), err error) {
	view, err := host.OpenView(insp.Root)
	if err != nil {
		return insp, nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	insp.Files = TextFS{View: view.Inspecting(), Staged: insp.Staged}
	return insp, func() { _ = view.Close() }, nil
}

// Booted reports whether insp is the live system and runs systemd.
func (insp Inspector) Booted() bool {
	booted, _ := insp.Exists("/run/systemd/system")
	return insp.Live && booted
}

// PendingFile returns the path of the marker file for a spec field. The marker exists while apply has changed the
// field's configuration files, but has not yet reloaded the service that reads them. This lets the next run detect an
// interrupted apply. The marker is in /run, so a reboot removes it.
func PendingFile(field string) string { return "/run/keel/pending-" + field }
