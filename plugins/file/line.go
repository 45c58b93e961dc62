package file

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// Line is the handler for one line of a file.
type Line struct{ partHandler }

// NewLine returns the handler.
func NewLine() Line { return Line{readLine} }

// Name returns "line".
func (Line) Name() string { return "line" }

// Params lists the parameters.
func (Line) Params() []handler.Param {
	return []handler.Param{
		{Name: "path", Kind: "path", Required: true,
			Help: `The file, which must exist. A symlink is followed.`},
		{Name: "line", Kind: "text",
			Help: `The whole line, without a newline. Required, unless the line is absent and match finds it.`},
		{Name: "match", Kind: "string",
			Help: `A regular expression for the line to replace or remove. It must match line too. If omitted, only an equal line counts.`},
		{Name: "ensure", Kind: "enum:present|absent", Default: "present",
			Help: `Whether the line exists.`},
		{Name: "after", Kind: "string",
			Help: `A regular expression for the line after which a new one is added. If omitted, that is the last line.`},
		{Name: "before", Kind: "string",
			Help: `A regular expression for the line before which a new one is added.`},
		validateParam(),
	}
}

// Claims returns a part of the file: the lines that match.
func (Line) Claims(params map[string]string) []string {
	return []string{"part:" + params["path"], "line:" + cmp.Or(params["match"], params["line"])}
}

// line is the declared line.
type line struct {
	text                 string
	match, after, before *regexp.Regexp // nil: not declared
	absent               bool
}

func readLine(p *params) (filePart, error) {
	w, l := desired{}, line{}
	p.path(&w)
	w.absent = p.Absent()
	l.absent = w.absent
	l.text = p.text("line")
	l.match, l.after, l.before = p.pattern("match"), p.pattern("after"), p.pattern("before")
	_, text := p.Params["line"]
	_, match := p.Params["match"]
	switch value, known := p.Get("line"); {
	case !text && (!match || p.present()):
		p.Fail("line", `is missing: write the whole line, as in line: "Port 22"`)
	case known && value == "":
		p.Fail("line", "is empty: write the whole line")
	case known && l.match != nil && !l.match.MatchString(value):
		p.Fail("match", "does not match line, so that the next run would add it again: extend the expression")
	}
	if l.after != nil && l.before != nil {
		p.Fail("before", "after is set too: set only one of them")
	}
	p.validate(&w)
	return filePart{desired: w, part: l, sensitive: p.Sensitive}, p.Err()
}

// text returns a parameter that becomes a part of a text file.
func (p *params) text(key string) string {
	value, _ := p.Get(key)
	switch {
	case key != "content" && strings.ContainsAny(value, "\x00\r\n"):
		p.Fail(key, "contains a line break or a NUL byte: remove it; the file's line ending is added automatically")
	case strings.ContainsAny(value, "\x00\r"):
		p.Fail(key, "contains a carriage return or a NUL byte: remove it; the file's line ending is added automatically")
	}
	return value
}

// pattern returns a regular expression, or nil.
func (p *params) pattern(key string) *regexp.Regexp {
	value, ok := p.Get(key)
	if !ok {
		return nil
	}
	r, err := regexp.Compile(value)
	if value == "" {
		err = errors.New("it is empty, and would match every line")
	}
	if err != nil {
		p.Fail(key, "%s is not a regular expression: %w", p.Show(value), err)
		return nil
	}
	return r
}

func (l line) declared() (name, value string) { return "line", l.text }

func (l line) edit(t text) (edited text, at []int, err error) {
	if l.match == nil {
		at = t.find(func(line string) bool { return line == l.text })
	} else if at = t.find(l.match.MatchString); len(at) > 1 {
		return nil, at, fmt.Errorf("%s match, and only one may: make match more exact, or remove the others by hand", lineNumbers(at))
	}
	switch {
	case l.absent:
		for i := len(at) - 1; i >= 0; i-- {
			t = t.cut(at[i], at[i]+1)
		}
	case len(at) == 0:
		i, err := l.insertIndex(t)
		if err != nil {
			return nil, nil, err
		}
		t = t.insert(i, l.text)
	case t[at[0]].text != l.text:
		t = append(text{}, t...)
		t[at[0]].text = l.text
	}
	return t, at, nil
}

// insertIndex returns the index at which to insert a new line.
func (l line) insertIndex(t text) (int, error) {
	key, near, offset := "after", l.after, 1
	if l.before != nil {
		key, near, offset = "before", l.before, 0
	}
	if near == nil {
		return len(t), nil
	}
	switch at := t.find(near.MatchString); len(at) {
	case 0:
		return 0, fmt.Errorf("no line matches %s, so the new line cannot be positioned: correct the expression", key)
	case 1:
		return at[0] + offset, nil
	default:
		return 0, fmt.Errorf("%s match %s, and only one may: make the expression more exact", lineNumbers(at), key)
	}
}
