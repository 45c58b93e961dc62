// Package observe defines the Reader, which reads the actual value of spec fields such as the host name, and the
// Inspector, which gives a Reader read-only access to a host. Its subpackages contain the readers, which diff,
// inspect and apply share.
package observe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"
	"unicode/utf8"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/conf"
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
	// DefaultTimeout bounds commands that normally return immediately.
	DefaultTimeout = 10 * time.Second
	// maxLinks is the maximum number of symlinks to follow for messages.
	maxLinks = 40
)

// FS is the part of host.View that readers need.
type FS interface {
	Read(path string, max int64) ([]byte, error)
	Load(path string, follow bool, max int64) (host.Info, []byte, error)
	List(path string) ([]string, error)
	Readlink(path string) (string, error)
	Stat(path string) (host.Info, error)
	Lstat(path string) (host.Info, error)
}

// TextFS is an FS that refuses to read binary or corrupted files: those with a NUL byte, as left by a power failure,
// and those without any valid UTF-8 line outside comments.
type TextFS struct {
	*host.View
	// Staged replaces the content of some files, see Host.Staged.
	Staged map[string]string
}

func (t TextFS) Read(path string, max int64) ([]byte, error) {
	if content, ok := t.Staged[path]; ok {
		return []byte(content), nil
	}

	data, err := t.View.Read(path, max)
	if bytes.IndexByte(data, 0) >= 0 {
		return nil, errors.New("contains NUL bytes: it is damaged, or not text")
	}
	if !utf8.Valid(data) && !hasText(data) {
		return nil, errors.New("is not UTF-8 text")
	}

	return data, err
}

// hasText reports whether a line that is no comment is UTF-8, or all lines are comments.
func hasText(data []byte) bool {
	onlyComments := true
	for line := range bytes.Lines(data) {
		line = bytes.Trim(line, conf.Whitespace)
		if len(line) == 0 || line[0] == '#' || line[0] == ';' {
			continue
		}

		if utf8.Valid(line) {
			return true
		}

		onlyComments = false
	}

	return onlyComments
}

// An Inspector gives readers access to the files below root and, on a running system, to
// commands. It cannot change anything.
type Inspector struct {
	Root  string // absolute, for messages
	Live  bool   // root is the running system
	Files FS
	Run   command.Runner
	Now   func() time.Time
	// Spec is the desired state, or nil during inspect. Readers use it only to choose among
	// equally valid observations, such as which of two database servers to query.
	Spec *apispec.Spec
	// Staged holds the files that a dry run would have written so far, by path. Later steps
	// are planned on top of them.
	Staged map[string]string
}

// NewInspector returns an Inspector for the host at env.Root. Query results are cached.
func NewInspector(env plugin.Env) Inspector {
	root := path.Clean(env.Root)
	h := Inspector{Root: root, Live: root == "/", Now: env.Now}
	if h.Live {
		h.Run = command.NewReadOnly(command.NewCache(env.Run))
	}

	return h
}

// Content is the text of a file or the output of a command, or the reason it is
// unavailable.
type Content struct {
	Source  string // for messages: the path with the root, or the command line
	Text    string // valid UTF-8
	Problem *drift.Unknown
}

// OK reports whether the read succeeded.
func (a Content) OK() bool { return a.Problem == nil }

// Absent reports whether the source is known not to exist, as opposed to unreadable.
func (a Content) Absent() bool {
	return a.Problem != nil && a.Problem.Kind == drift.Absent
}

// DisplayPath returns name prefixed with the root, for messages.
func (h Inspector) DisplayPath(name string) string { return path.Join(h.Root, name) }

// ReadFile reads a file of the host. Invalid UTF-8 becomes the replacement character.
func (h Inspector) ReadFile(name string) Content {
	file := Content{Source: h.DisplayPath(name)}
	limit := int64(maxFile)
	if name == HostsFile {
		limit = maxHosts
	}

	data, err := h.Files.Read(name, limit)
	switch {
	case err == nil:
		file.Text = strings.ToValidUTF8(string(data), "\uFFFD")
	case host.IsMissing(err):
		file.Problem = h.missing(name)
	default:
		file.Problem = ReadError(file.Source, err)
	}

	return file
}

// ReadExact returns the bytes of a file, even if they are not text.
func (h Inspector) ReadExact(name string, limit int64) (string, error) {
	read := h.Files.Read
	if _, staged := h.Staged[name]; !staged {
		if text, ok := h.Files.(TextFS); ok {
			read = text.View.Read
		}
	}

	data, err := read(name, limit)
	return string(data), err
}

// Exists reports whether one of several paths exists. A dangling symlink exists. The file
// is not opened, so it may be a secret.
func (h Inspector) Exists(names ...string) (bool, *drift.Unknown) {
	for _, name := range names {
		_, err := h.Files.Lstat(name)
		switch {
		case err == nil:
			return true, nil
		case !host.IsMissing(err):
			return false, ReadError(h.DisplayPath(name), err)
		}
	}

	return false, nil
}

// missing explains a missing file. On an offline root, a symlink into /run is unknown
// rather than absent.
func (h Inspector) missing(name string) *drift.Unknown {
	target := h.ResolveLinks(name)
	switch {
	case target == name:
		return &drift.Unknown{Kind: drift.Absent, Reason: h.DisplayPath(name) + " not present"}
	case h.Live || !strings.HasPrefix(target, "/run/"):
		return Unknownf(drift.Absent, "%s links to %s: not present", h.DisplayPath(name), target)
	}

	return Unknownf(drift.Offline, "%s links to %s, which is written at run time: not present",
		h.DisplayPath(name), target)
}

// ResolveLinks follows the symlinks in name as far as possible. The result need not
// exist.
func (h Inspector) ResolveLinks(name string) string {
	at := "/"
	todo := strings.Split(name, "/")
	for links := 0; len(todo) > 0; {
		next := path.Join(at, todo[0])
		todo = todo[1:]
		target, err := h.Files.Readlink(next)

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

// Query runs a read-only command on a live host. Nothing is run on an offline root.
func (h Inspector) Query(ctx context.Context, argv ...string) Content {
	return h.QueryTimeout(ctx, DefaultTimeout, argv...)
}

// QueryTimeout is Query with a custom timeout.
func (h Inspector) QueryTimeout(ctx context.Context, limit time.Duration, argv ...string) Content {
	result := Content{Source: strings.Join(argv, " ")}
	if !h.Live {
		result.Problem = Unknownf(drift.Offline, "%s not run: the root is not the live system", result.Source)
		return result
	}

	out, err := h.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: limit})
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

// ReadError converts an error from reading source to an Unknown.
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

// cause returns the text of err without the operation, which the reason already names.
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

// Failed reports whether the source exists but could not be read.
func (a Content) Failed() bool { return !a.OK() && !a.Absent() }

// Open returns a copy of h with Files set, and a function that releases them.
func (h Inspector) Open() (opened Inspector, release func(), err error) {
	view, err := host.OpenView(h.Root)
	if err != nil {
		return h, nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	h.Files = TextFS{View: view.Inspecting(), Staged: h.Staged}
	return h, func() { _ = view.Close() }, nil
}

// Booted reports whether h is the live system and runs systemd.
func (h Inspector) Booted() bool {
	booted, _ := h.Exists("/run/systemd/system")
	return h.Live && booted
}

// PendingFile returns the marker that exists while apply has changed the files behind a
// field but not yet reloaded the service that reads them. A reboot clears it.
func PendingFile(field string) string { return "/run/keel/pending-" + field }
