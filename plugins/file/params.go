package file

import (
	"encoding/base64"
	"errors"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// maxPath and maxName are the limits for a path and for one name in it, in bytes, on the systems that Keel supports.
const (
	maxPath = 4096
	maxName = 255
)

// desired is the declared state of a file. The other handlers of this package use some of its fields too.
type desired struct {
	path        string
	content     string
	mode        *fs.FileMode // nil: not declared
	owner       account
	group       account
	absent      bool
	keepContent bool // only mode, owner and group are declared
	link        host.Link
	validate    []string // the validate command and its arguments; nil if there is none
}

// parse reads the rendered parameters of the file handler. The error names each invalid key, and shows no values if the
// call is sensitive. A sensitive file defaults to mode 0600, and to the user and group that Keel runs as.
func parse(req handler.Request) (desired, error) {
	p := &params{req.Values()}
	want := p.read()
	if req.Sensitive && !want.keepContent {
		want.private()
	}

	return want, p.Err()
}

func (d *desired) private() {
	if d.mode == nil {
		d.mode = new(privateMode)
	}

	if !d.owner.named() {
		d.owner.text = strconv.Itoa(os.Geteuid())
	}
	if !d.group.named() {
		d.group.text = strconv.Itoa(os.Getegid())
	}
}

// params extends handler.Values with methods that read the parameters of this package's handlers.
type params struct{ *handler.Values }

func (p *params) read() desired {
	want := desired{}
	p.path(&want)
	want.absent = p.Absent()
	p.content(&want)
	p.mode(&want, 0)
	want.owner = p.account("owner", accounts.Users())
	want.group = p.account("group", accounts.Groups())
	p.link(&want)
	p.validate(&want)

	if ensure, _ := p.Get("ensure"); ensure == "absent" && want.validate != nil {
		p.Fail("validate", "an absent file has no content to check: remove validate, or write ensure: present")
	}

	return want
}

func (p *params) path(want *desired) {
	if _, set := p.Params["path"]; !set {
		p.Fail("path", `is missing: name the file, as in path: "/etc/motd"`)
		return
	}

	v, ok := p.Get("path")
	if !ok {
		return
	}

	want.path = v

	switch {
	case v == "":
		p.Fail("path", `is empty: name the file, as in path: "/etc/motd"`)
	case strings.ContainsRune(v, 0):
		p.Fail("path", "%s contains a NUL byte", p.Show(v))
	case v[0] != '/':
		p.Fail("path", "%s must be absolute: begin it with a slash", p.Show(v))
	case len(v) >= maxPath:
		p.Fail("path", "is %d bytes long: the limit is %d", len(v), maxPath-1)
	case path.Clean(v) == "/":
		p.Fail("path", "%s is the root directory: name a file", p.Show(v))
	case path.Clean(v) != v:
		p.Fail("path", "%s is not a clean path: write %s", p.Show(v), p.Show(path.Clean(v)))
	case host.OwnPath(v):
		p.Fail("path", "%s is reserved for Keel's own files: choose another path", p.Show(v))
	default:
		for name := range strings.SplitSeq(v, "/") {
			if len(name) > maxName {
				p.Fail("path", "one name in it is %d bytes long: the limit is %d", len(name), maxName)
			}
		}
	}
}

// present reports whether the file, or the managed part of the file, is declared as present. It returns false while the
// parameter "ensure" is an unrendered template.
func (p *params) present() bool {
	value, set := p.Params["ensure"]
	return !set || value == "present"
}

func (p *params) content(want *desired) {
	// nodeconfig.ReadContentFiles has replaced these parameters if the document came from a file.
	for _, key := range []string{"contentFile", "templateFile"} {
		if _, set := p.Params[key]; set {
			p.Fail(key, "needs a document that Keel reads from a file: in a cluster or a pipe, use content with a ConfigMap")
			return
		}
	}

	_, hasText := p.Params["content"]
	_, hasBase64 := p.Params["contentBase64"]

	ensure, known := p.Get("ensure")
	if _, set := p.Params["ensure"]; !set {
		ensure = "present"
	} else if !known {
		ensure = "" // an unrendered template counts as neither present nor absent
	}

	want.keepContent = attributesOnly(p.Params)
	switch {
	case want.keepContent:
		for _, key := range []string{"validate", "src", "source"} { // these keys suggest that content was forgotten
			if _, set := p.Params[key]; set {
				p.Fail("content", "is missing, although %s is set", key)
			}
		}
	case hasText && hasBase64:
		p.Fail("contentBase64", "content is set too: set only one of them")
	case ensure == "absent" && hasText:
		p.Fail("content", "an absent file has no content: remove content, or write ensure: present")
	case ensure == "absent" && hasBase64:
		p.Fail("contentBase64", "an absent file has no content: remove contentBase64, or write ensure: present")
	case ensure == "present" && !hasText && !hasBase64:
		p.Fail("content",
			`is missing: set content or contentBase64 (content: "" makes an empty file), or write ensure: absent`)
	}

	if v, ok := p.Get("content"); ok {
		want.content = v
	}

	if v, ok := p.Get("contentBase64"); ok {
		b, err := base64.StdEncoding.DecodeString(v)

		var at base64.CorruptInputError
		if errors.As(err, &at) {
			p.Fail("contentBase64",
				"is not base64 at byte %d: use the standard alphabet with padding, as base64(1) writes it",
				int64(at))
		}

		want.content = string(b)
	}
}

// mode parses the octal parameter "mode" into want.mode. It rejects the setuid, setgid and sticky
// bits unless they are in allowed.
func (p *params) mode(want *desired, allowed fs.FileMode) {
	v, ok := p.Get("mode")
	if !ok {
		return
	}

	n, err := strconv.ParseUint(v, 8, 12)
	if err != nil || len(v) > 4 {
		p.Fail("mode", `%s is not a mode: write one to four octal digits, as in "0644"`, p.Show(v))
		return
	}

	specialBits := map[uint64]fs.FileMode{
		0o4000: fs.ModeSetuid,
		0o2000: fs.ModeSetgid,
		0o1000: fs.ModeSticky,
	}

	m := fs.FileMode(n).Perm()
	for bit, flag := range specialBits {
		if n&bit != 0 {
			m |= flag
		}
	}

	if m&^(fs.ModePerm|allowed) != 0 {
		p.Fail("mode", `%s sets special bits that are not supported: only a directory can be setgid or sticky`,
			p.Show(v))
		return
	}

	want.mode = &m
}

// account reads the parameter owner or group, and checks its syntax. Whether the account exists is checked later, on
// the machine.
func (p *params) account(key string, from accounts.Source) account {
	a := account{key: key, from: from}

	v, ok := p.Get(key)
	if !ok {
		return a
	}

	switch {
	case v == "":
		p.Fail(key, "is empty: name a %s, or leave %s out", from, key)
	case strings.Contains(v, ":"):
		p.Fail(key, "%s contains a colon: owner and group are separate parameters", p.Show(v))
	case v[0] == '-', v[0] == '+', strings.ContainsAny(v, "/\x00\n"):
		p.Fail(key, "%s is not the name or number of a %s", p.Show(v), from)
	case accounts.IsNumber(v):
		if _, err := accounts.Number(v); err != nil {
			p.Fail(key, "%s %w", p.Show(v), err)
		}
	}

	a.text = v
	a.shown = p.Show(v)
	return a
}

func (p *params) link(want *desired) {
	v, ok := p.Get("link")
	switch {
	case !ok, v == "follow":
		want.link = host.Follow
	case v == "replace":
		want.link = host.Replace
	case v == "refuse":
		want.link = host.Refuse
	default:
		want.link = host.Follow
		p.Fail("link", `%s is not known: write "follow", "replace" or "refuse"`, p.Show(v))
	}
}
