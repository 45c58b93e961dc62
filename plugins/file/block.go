package file

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// defaultMarker begins with "#", because most configuration formats treat such a line as a comment.
const defaultMarker = "# {mark} Keel"

// Block is the handler for lines between two markers in a file.
type Block struct{ partHandler }

// NewBlock returns the handler.
func NewBlock() Block { return Block{readBlock} }

// Name returns "block".
func (Block) Name() string { return "block" }

// Params lists the parameters.
func (Block) Params() []handler.Param {
	return append([]handler.Param{
		{
			Name:     "path",
			Kind:     "path",
			Required: true,
			Help:     `The file, which must exist unless create is set. A symlink is followed.`,
		},
		{
			Name: "content",
			Kind: "text",
			Help: `The lines between the markers. A trailing newline is ignored. Required unless ensure is absent.`,
		},
		{
			Name:    "marker",
			Kind:    "string",
			Default: defaultMarker,
			Help:    `The template for the lines that enclose the block: {mark} becomes BEGIN before the block, and END after it. The marker must be a comment in the file's syntax. Each block in a file needs its own marker.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the block exists. With absent, the markers are removed too.`,
		},
	}, partParams()...)
}

// Describe reports what the resource manages: one block of lines, identified by the parameters
// "path" and "marker".
func (Block) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{
		ID:         handler.Part(params["path"], "block", cmp.Or(params["marker"], defaultMarker)),
		Absent:     params["ensure"] == "absent",
		Validator:  params["validate"],
		PruneEarly: true,
	})
}

// A block holds the lines that a Block resource declares for a file, including the BEGIN and END markers.
//
// Only the markers identify a block, so a user may move the block together with its markers.
type block struct {
	lines    []string
	absent   bool
	position position
}

func readBlock(p *params) (filePart, error) {
	want := desired{}
	p.path(&want)
	want.absent = p.Absent()
	content := p.text("content")

	if _, ok := p.Params["content"]; !ok && p.present() {
		p.Fail("content", `is missing: write the lines of the block, or ensure: absent`)
	}

	marker := defaultMarker
	if v, ok := p.Get("marker"); ok {
		marker = v
		p.text("marker")

		if !strings.Contains(v, "{mark}") {
			p.Fail("marker", `%s has no {mark}, which becomes BEGIN and END: write a comment such as "# {mark} proxy"`,
				p.Show(v))
		}
	}

	begin := strings.ReplaceAll(marker, "{mark}", "BEGIN")
	end := strings.ReplaceAll(marker, "{mark}", "END")
	b := block{absent: want.absent, position: p.position(), lines: []string{begin}}

	for line := range strings.Lines(content) {
		line = strings.TrimSuffix(line, "\n")
		if line == begin || line == end {
			p.Fail("content", "contains one of the block's markers: choose another marker")
			break
		}

		b.lines = append(b.lines, line)
	}

	b.lines = append(b.lines, end)

	p.validate(&want)
	return filePart{desired: want, part: b, sensitive: p.Sensitive, create: p.Flag("create")}, p.Err()
}

func (b block) declared() (name, value string) {
	return "block", strings.Join(b.lines[1:len(b.lines)-1], "\n")
}

func (b block) edit(t text) (edited text, at []int, err error) {
	begin := b.lines[0]
	end := b.lines[len(b.lines)-1]
	at = t.find(func(line string) bool { return line == begin || line == end })

	switch {
	case len(at) == 0 && b.absent:
		return t, nil, nil
	case len(at) == 0:
		return t.insert(b.position.index(t), b.lines...), nil, nil
	case len(at) != 2 || t[at[0]].text != begin || t[at[1]].text != end:
		return nil, at, fmt.Errorf("the markers in %s must be exactly one BEGIN followed by one END: correct them by hand",
			lineNumbers(at))
	case b.absent:
		return t.cut(at[0], at[1]+1), at, nil
	}

	inner := b.lines[1 : len(b.lines)-1]
	old := t[at[0]+1 : at[1]]
	if slices.EqualFunc(old, inner, func(l textLine, text string) bool { return l.text == text }) {
		return t, at, nil
	}

	return slices.Concat(t[:at[0]+1], t.lines(inner...), t[at[1]:]), at, nil
}
