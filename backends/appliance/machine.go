package appliance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

const (
	// maxFile is the maximum size of a file in bytes, and maxHosts that of /etc/hosts, which
	// may block many names.
	maxFile  = 1 << 20
	maxHosts = 16 << 20
	// commandTimeout is the time limit for a command that a healthy machine answers at
	// once.
	commandTimeout = 10 * time.Second
	// maxLinks is the maximum number of symlinks to follow for messages.
	maxLinks = 40
)

// files is the part of host.View that readers need.
type files interface {
	Read(path string, max int64) ([]byte, error)
	List(path string) ([]string, error)
	Readlink(path string) (string, error)
	Stat(path string) (host.Info, error)
	Lstat(path string) (host.Info, error)
}

// textFiles refuses files that say nothing because they are no text: those with a NUL byte,
// such as the zeros that a power cut can leave, and those whose every line, apart from
// comments, is not UTF-8.
type textFiles struct{ *host.View }

func (t textFiles) Read(path string, max int64) ([]byte, error) {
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
	all := true
	for line := range bytes.Lines(data) {
		line = bytes.Trim(line, conf.Blanks)
		switch {
		case len(line) == 0 || line[0] == '#' || line[0] == ';':
		case utf8.Valid(line):
			return true
		default:
			all = false
		}
	}
	return all
}

// A machine gives readers access to the files below root and, on a running system, to
// commands. It cannot change anything.
type machine struct {
	root  string // absolute, for messages
	live  bool   // root is the running system
	files files
	run   command.Runner
	now   func() time.Time
}

// machineOf returns the machine of a command. It asks each question once.
func machineOf(env plugin.Env) machine {
	root := path.Clean(env.Root)
	m := machine{root: root, live: root == "/", now: env.Now}
	if m.live {
		m.run = command.NewReadOnly(command.NewCache(env.Run))
	}
	return m
}

// An answer is the text of a file or a command, or the problem of reading it.
type answer struct {
	source  string // as shown to operators: the path with the root, or the command line
	text    string // valid UTF-8
	problem *drift.Unknown
}

// ok reports whether there is a text.
func (a answer) ok() bool { return a.problem == nil }

// absent reports whether the source does not exist, which is an answer. Any other
// problem is not.
func (a answer) absent() bool { return a.problem != nil && a.problem.Kind == drift.Absent }

// shown returns a path as shown to operators.
func (m machine) shown(name string) string { return path.Join(m.root, name) }

// file reads a file of the machine. Invalid UTF-8 becomes the replacement character.
func (m machine) file(name string) answer {
	a := answer{source: m.shown(name)}
	limit := int64(maxFile)
	if name == hostsFile {
		limit = maxHosts
	}
	data, err := m.files.Read(name, limit)
	switch {
	case err == nil:
		a.text = strings.ToValidUTF8(string(data), "\uFFFD")
	case host.IsMissing(err):
		a.problem = m.missing(name)
	default:
		a.problem = problem(a.source, err)
	}
	return a
}

// exists reports whether one of several paths exists. A dangling symlink exists. The file
// is not opened, so it may be a secret.
func (m machine) exists(names ...string) (bool, *drift.Unknown) {
	for _, name := range names {
		_, err := m.files.Lstat(name)
		switch {
		case err == nil:
			return true, nil
		case !host.IsMissing(err):
			return false, problem(m.shown(name), err)
		}
	}
	return false, nil
}

// missing returns the problem for a missing file. If a symlink leads to a directory
// that is filled at run time, the file is unknown, not absent, on a machine that does
// not run.
func (m machine) missing(name string) *drift.Unknown {
	target := m.destination(name)
	switch {
	case target == name:
		return &drift.Unknown{Kind: drift.Absent, Reason: m.shown(name) + " not present"}
	case m.live || !strings.HasPrefix(target, "/run/"):
		return &drift.Unknown{Kind: drift.Absent, Reason: fmt.Sprintf("%s leads to %s: not present", m.shown(name), target)}
	}
	return &drift.Unknown{Kind: drift.Offline, Reason: fmt.Sprintf("%s leads to %s, which is written at run time: not present", m.shown(name), target)}
}

// destination follows the symlinks in name as far as possible. The result need not
// exist.
func (m machine) destination(name string) string {
	at, todo := "/", strings.Split(name, "/")
	for links := 0; len(todo) > 0; {
		next := path.Join(at, todo[0])
		todo = todo[1:]
		target, err := m.files.Readlink(next)
		if links++; err != nil || target == "" || links > maxLinks {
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

// command runs a query that a healthy machine answers at once on the running system. It
// runs nothing offline.
func (m machine) command(ctx context.Context, argv ...string) answer {
	return m.within(ctx, commandTimeout, argv...)
}

// within is like command, with a time limit.
func (m machine) within(ctx context.Context, limit time.Duration, argv ...string) answer {
	a := answer{source: strings.Join(argv, " ")}
	if !m.live {
		a.problem = &drift.Unknown{Kind: drift.Offline, Reason: a.source + " not run: the root is not the live system"}
		return a
	}
	out, err := m.run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: limit})
	exit := new(command.ExitError)
	switch {
	case err == nil:
		a.text = strings.ToValidUTF8(string(out), "\uFFFD")
	case errors.Is(err, context.DeadlineExceeded):
		a.problem = &drift.Unknown{Kind: drift.Timeout, Reason: fmt.Sprintf("%s timed out after %v", a.source, limit)}
	case errors.As(err, &exit):
		a.problem = &drift.Unknown{Kind: drift.Malformed, Reason: fmt.Sprintf("%s exited %d", a.source, exit.Code)}
	default:
		a.problem = &drift.Unknown{Kind: drift.UnknownFrom(err).Kind, Reason: fmt.Sprintf("%s failed: %s", a.source, cause(err))}
	}
	return a
}

// problem returns why source has no answer.
func problem(source string, err error) *drift.Unknown {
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
