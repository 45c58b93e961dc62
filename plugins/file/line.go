package file

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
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
	return append([]handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `The file, which must exist unless create is set. A symlink is followed.`,
		},
		{
			Name: "line",
			Kind: "text",
			Help: `The whole line, without a newline. Required, unless match is set together with replace, word or ensure: absent.`,
		},
		{
			Name: "match",
			Kind: "string",
			Help: `A regular expression for the line to replace or remove. It must also match the value of line. If omitted, only an identical line matches.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the line exists.`,
		},
		{
			Name: "replace",
			Kind: "text",
			Help: `Instead of line: the replacement for the text that match finds, in which ${1} is the first group. No line is added.`,
		},
		{
			Name: "word",
			Kind: "string",
			Help: `Instead of line: a word, such as a kernel argument, to add to or remove from the line that match finds. NAME=VALUE replaces any other value of NAME.`,
		},
		{
			Name: "all",
			Kind: "bool",
			Help: `Whether several lines may match, in which case all of them are changed. Defaults to true with replace and ensure: absent, and otherwise to false.`,
		},
	}, partParams()...)
}

const (
	kindLine handler.Kind = "line"
	kindWord handler.Kind = "word"
)

// Describe reports what the resource manages: the matching lines of a file or, if the parameter
// "word" is set, one word in those lines.
func (Line) Describe(params map[string]string) handler.Resource {
	id := handler.Part(params["path"], kindLine, cmp.Or(params["match"], params["line"]))
	if text, ok := params["word"]; ok {
		id = handler.Part(params["path"], kindWord, wordName(text)+" in "+params["match"])
	}

	return handler.Manages(handler.Object{
		ID:         id,
		Validator:  params["validate"],
		Absent:     params["ensure"] == "absent",
		PruneEarly: true,
	})
}

// A line holds the parameters of a Line resource, which say what one line of a file must look like.
type line struct {
	text     string
	match    *regexp.Regexp // nil: not declared
	position position
	replace  bool // text replaces only the matching part of a line, not the whole line
	all      bool
	absent   bool
}

func readLine(p *params) (filePart, error) {
	var want desired
	p.path(&want)
	want.absent = p.Absent()

	if _, ok := p.Params["word"]; ok {
		return readWord(p, want)
	}

	l := line{
		absent:   want.absent,
		text:     p.text("line"),
		match:    p.pattern("match"),
		position: p.position(),
	}
	_, l.replace = p.Params["replace"]

	allByDefault := l.absent || l.replace
	l.all = p.Flag("all") || (p.Params["all"] == "" && allByDefault)

	_, hasLine := p.Params["line"]
	_, hasMatch := p.Params["match"]
	needsLine := !hasMatch || p.present()
	value, known := p.Get("line")

	switch {
	case l.replace:
		l.text = p.replacement(l)
	case needsLine && !hasLine:
		p.Fail("line", `is missing: write the whole line, as in line: "Port 22"`)
	case known && value == "":
		p.Fail("line", "is empty: write the whole line")
	case known && l.match != nil && !l.match.MatchString(value):
		p.Fail("match", "does not match line, so every run would add the line again: extend the expression")
	}

	p.validate(&want)
	return filePart{desired: want, part: l, sensitive: p.Sensitive, create: p.Flag("create")}, p.Err()
}

var (
	// groupReference matches $$, $1 and ${name} in a replacement.
	groupReference = regexp.MustCompile(`\$(?:\$|\{?(\w+))`)
	// foreignReference matches the \1 of sed and the \g<1> of Python.
	foreignReference = regexp.MustCompile(`\\(?:[1-9]|g<)`)
	// foreignEscape matches \t, \n and \r, which sed and Python turn into white space, but Go does not.
	foreignEscape = regexp.MustCompile(`\\[tnr]`)
)

func (p *params) replacement(l line) string {
	insertsLine := p.Params["line"]+p.Params["after"]+p.Params["before"]+p.Params["create"] != ""
	if p.Params["match"] == "" || l.absent || insertsLine {
		p.Fail("replace", "requires match, and cannot be combined with line, after, before, create or ensure: absent")
	}

	text := p.text("replace")
	if foreignEscape.MatchString(text) {
		p.Fail("replace", `has \t, \n or \r, which would be copied literally: for a tab, write "\t" in YAML's double quotes`)
	}

	if l.match == nil {
		return text
	}

	// Go would silently expand an unknown group to nothing, and copy a sed-style \1 literally, so reject both.
	valid := !foreignReference.MatchString(text)
	for _, ref := range groupReference.FindAllStringSubmatch(text, -1) {
		n, err := strconv.Atoi(ref[1])
		numbered := err == nil && n <= l.match.NumSubexp()
		named := l.match.SubexpIndex(ref[1]) >= 0
		if ref[1] != "" && !numbered && !named {
			valid = false
		}
	}

	if !valid {
		p.Fail("replace",
			"has an invalid group reference: write ${1} for the first group of match, and $$ for a dollar sign")
	}

	return text
}

// text reads a parameter whose value is written into a text file. It rejects NUL bytes and carriage returns, and allows
// newlines only in the parameter content.
func (p *params) text(key string) string {
	value, _ := p.Get(key)
	switch {
	case key != "content" && strings.ContainsAny(value, "\x00\r\n"):
		p.Fail(key, "contains a line break or a NUL byte: remove it; the file's line ending is added automatically")
	case strings.ContainsAny(value, "\x00\r"):
		p.Fail(key,
			"contains a carriage return or a NUL byte: remove it; the file's line ending is added automatically")
	}

	return value
}

// pattern compiles the named parameter as a regular expression. It returns nil if the parameter is not set or invalid.
func (p *params) pattern(key string) *regexp.Regexp {
	value, ok := p.Get(key)
	if !ok {
		return nil
	}

	r, err := regexp.Compile(value)
	if invalid, ok := errors.AsType[*syntax.Error](err); ok && p.Sensitive {
		err = errors.New(invalid.Code.String()) // the full error would quote the sensitive expression
	}

	if value == "" {
		err = errors.New("the pattern is empty, and would match every line")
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
	} else {
		at = t.find(l.match.MatchString)
		if len(at) > 1 && !l.all {
			return nil, at, fmt.Errorf("%s match, and only one line may match: make match more specific, or set all to true",
				lineNumbers(at))
		}
	}

	switch {
	case l.absent:
		t = t.without(at)
	case len(at) == 0 && !l.replace:
		t = t.insert(l.position.index(t), l.text)
	default:
		t = slices.Clone(t)
		for _, i := range at {
			t[i].text = l.rewrite(t[i].text)
			if l.rewrite(t[i].text) != t[i].text {
				return nil, at, fmt.Errorf(
					"replace would change line %d again on every run: make match exclude the result",
					i+1)
			}
		}
	}

	return t, at, nil
}

func (l line) rewrite(old string) string {
	if !l.replace {
		return l.text
	}

	// Skip a replacement that only repeats words which the line already has. Otherwise two resources that each append a
	// word to the same line would take turns for ever.
	if replaced := l.match.ReplaceAllString(old, l.text); !onlyRepeatsWords(old, replaced) {
		return replaced
	}

	return old
}
