package file

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// maxRead is how many bytes of a file Observe reads at most. A larger file whose size
// differs from the declared one has drifted anyway.
const maxRead = 64 << 20

// Observe returns the field "content", and "mode", "owner" and "group" if they are
// declared. For a sensitive call it returns all of them and "acl". Without a declared
// mode, "mode" appears if replacing the content will change it. Content is shown as
// digest and size, or withheld if sensitive. nil means absent. If Ensure would refuse
// the change, the first field that differs has the reason as its Note.
func (Handler) Observe(ctx context.Context, c handler.Request) (declared, observed drift.State, err error) {
	w, err := parse(c)
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	l := observation{files: c.Files, want: w, sensitive: c.Sensitive}
	if w.keepContent {
		l.attributes()
		return l.declared, l.observed, nil
	}

	if w.absent {
		l.absent()
	} else {
		l.present()
	}

	l.predictRefusal(l.refusal)
	l.leftovers()
	return l.declared, l.observed, nil
}

// observation collects both sides.
type observation struct {
	files     *host.View
	want      desired
	sensitive bool
	declared  drift.State
	observed  drift.State
	info      host.Info // at the path; zero if absent
}

// content returns the value for content, to show and to compare.
func (l *observation) content(b []byte) any {
	if l.sensitive {
		return drift.NewSecret(b)
	}
	return digest(b)
}

func digest(b []byte) string {
	return fmt.Sprintf("sha256:%x (%d bytes)", sha256.Sum256(b), len(b))
}

func (l *observation) field(name string, declared, observed any) {
	p := drift.Path{name}
	l.declared = append(l.declared, drift.Field{Path: p, Value: declared})
	l.observed = append(l.observed, drift.Field{Path: p, Value: observed})
}

// leftovers adds a field if temporary files of a killed run exist. They may contain a
// secret, so they must be removed even if the file itself is unchanged.
func (l *observation) leftovers() {
	if _, unknown := l.observed[0].Value.(drift.Unknown); unknown {
		return // other fields will report the cause; nothing is written then
	}

	n, err := l.files.Leftovers(l.want.path, l.want.last(), l.info)
	if err != nil {
		l.field("leftovers", nil, drift.UnknownFrom(err))
	} else if n > 0 {
		l.field("leftovers", nil, fmt.Sprintf("%d temporary file(s) of a killed run", n))
	}
}

// predictRefusal adds the reason to the first field that differs if Ensure would refuse
// the change.
func (l *observation) predictRefusal(refusal func() error) {
	for i, field := range l.observed {
		_, unknown := field.Value.(drift.Unknown)
		if field.Note != "" || unknown {
			return // already has the reason
		}
		if field.Value == l.declared[i].Value {
			continue
		}

		if err := refusal(); err != nil {
			l.observed[i].Note = err.Error()
		}

		return
	}
}

// refusal returns the error that Ensure would return before it writes anything.
func (l *observation) refusal() error {
	if l.want.absent {
		return l.files.CanRemove(l.want.path)
	}

	a, err := l.want.attr(l.files, l.sensitive)
	if err != nil {
		return err
	}

	return l.want.advise(l.files, l.files.CanPut(l.want.path, []byte(l.want.content), a))
}

// other adds the field for anything but a regular file. It has a note with the reason
// why it stays, unless it is a symlink that may be removed or replaced.
func (l *observation) other(declared any, info host.Info) {
	what := info.Kind()
	note := fmt.Sprintf("%s is %s, not a regular file: name another path, or remove it by hand", l.want.path, what)
	own, err := l.files.Lstat(l.want.path)
	if err != nil {
		l.field("content", declared, drift.UnknownFrom(err))
		return
	}

	if own.Mode().Type() == fs.ModeSymlink {
		target, err := l.files.Readlink(l.want.path)
		if err != nil {
			l.field("content", declared, drift.UnknownFrom(err))
			return
		}

		what = "a symlink to " + target
		switch {
		case l.want.link == host.Refuse:
			note = "it is a symlink, and link is set to refuse"
		case info.Mode().Type() != fs.ModeSymlink:
			what += ", " + info.Kind()
			note = "what the symlink leads to is not a regular file: write link: replace to put a file in the symlink's place"
		default:
			note = ""
		}
	}

	l.field("content", declared, what)
	l.observed[len(l.observed)-1].Note = note
}

// absent adds the field for ensure: absent, without reading content.
func (l *observation) absent() {
	info, err := l.files.Lstat(l.want.path)
	l.info = info
	switch {
	case host.IsMissing(err):
		l.field("content", nil, nil)
	case err != nil:
		l.field("content", nil, drift.UnknownFrom(err))
	case info.Mode().IsRegular():
		l.field("content", nil, fmt.Sprintf("a file (%d bytes)", info.Size()))
	default:
		l.other(nil, info)
	}
}

func (l *observation) present() {
	w := l.want
	follow := l.want.link == host.Follow
	info, data, err := l.files.Load(w.path, follow, max(maxRead, int64(len(w.content))))
	l.info = info
	same := data != nil && string(data) == w.content
	found := l.content(data)

	expected := found
	if !same {
		expected = l.content([]byte(w.content))
	}

	switch {
	case host.IsMissing(err):
		l.field("content", expected, nil)
	case err != nil:
		l.field("content", expected, drift.UnknownFrom(err))
	case data != nil:
		l.field("content", expected, found)
	case info.Mode().IsRegular():
		l.field("content", expected, fmt.Sprintf("other content (%d bytes)", info.Size()))
	default:
		l.other(expected, info)
	}

	replaced := err == nil && info.Mode().IsRegular() && !same

	if errors.Is(err, fs.ErrPermission) { // mode and owner are still readable
		info, err = l.stat(follow)
	}

	l.permissions(info, err, replaced)
}

// permissions adds the fields for the mode, owner, group and ACL of a file with declared
// content. err is why info is missing, and replaced is set if the content will be replaced.
func (l *observation) permissions(info host.Info, err error, replaced bool) {
	w := l.want

	attribute := func(name string, declared any, value func() any) {
		switch {
		case host.IsMissing(err):
			l.field(name, declared, nil)
		case err != nil:
			l.field(name, declared, drift.UnknownFrom(err))
		default:
			l.field(name, declared, value())
			l.explain(info)
		}
	}

	switch {
	case w.mode != nil:
		attribute("mode", octal(*w.mode), func() any { return octal(info.Mode()) })
	case replaced && info.Mode() != defaultMode:
		l.field("mode", octal(defaultMode), octal(info.Mode()))
		l.declared[len(l.declared)-1].Display = fmt.Sprintf("%s (no mode is given; to keep the file's, write mode: %q)",
			octal(defaultMode), octal(info.Mode().Perm()))
	}

	if w.owner.named() {
		attribute("owner", w.owner.text, func() any { return w.owner.observed(l.files, info.UID) })
	}
	if w.group.named() {
		attribute("group", w.group.text, func() any { return w.group.observed(l.files, info.GID) })
	}
	if l.sensitive {
		attribute("acl", nil, func() any { return shared(info) })
	}
}

// explain adds to the last field, if it differs, that the file system may be the cause.
func (l *observation) explain(info host.Info) {
	last := len(l.observed) - 1
	if l.observed[last].Value == l.declared[last].Value {
		return
	}

	if kind := info.ModelessFS(); kind != "" {
		l.observed[last].Display = fmt.Sprintf(
			"%v (%s may not store another: declare this one, or mount it with other options)",
			l.observed[last].Value, kind)
	}
}

func (l *observation) stat(follow bool) (host.Info, error) {
	if follow {
		return l.files.Stat(l.want.path)
	}
	return l.files.Lstat(l.want.path)
}

// shared returns the field for a file's ACL. A secret file must not have one.
func shared(info host.Info) any {
	if info.ACL {
		return "others have access"
	}
	return nil
}

// octal formats a mode as for chmod(1), special bits included.
func octal(m fs.FileMode) string {
	specialBits := map[fs.FileMode]fs.FileMode{
		fs.ModeSetuid: 0o4000,
		fs.ModeSetgid: 0o2000,
		fs.ModeSticky: 0o1000,
	}

	n := m.Perm()
	for bit, value := range specialBits {
		if m&bit != 0 {
			n |= value
		}
	}

	return fmt.Sprintf("%04o", n)
}
