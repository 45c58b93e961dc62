package file

import (
	"regexp"

	"github.com/tlspu/keel/core/handler"
)

// partParams describes the parameters that line and block share.
func partParams() []handler.Param {
	return []handler.Param{
		{
			Name:   "after",
			Policy: true,
			Kind:   "string",
			Help:   `A regular expression. New text is inserted after the last line that matches, or at the end if no line matches.`,
		},
		{
			Name:   "before",
			Policy: true,
			Kind:   "string",
			Help:   `A regular expression. New text is inserted before the first line that matches, or at the end if no line matches. "^" is the start of the file.`,
		},
		createParam(),
		validateParam(),
	}
}

func createParam() handler.Param {
	return handler.Param{
		Name:    "create",
		Policy:  true,
		Kind:    "bool",
		Default: "false",
		Help:    `Whether to create a missing file, with mode 0644 (0600 when it is sensitive).`,
	}
}

// A position says where a new line or block is inserted. The zero value means the end of the file.
type position struct {
	after  *regexp.Regexp
	before *regexp.Regexp
}

func (p *params) position() position {
	at := position{after: p.pattern("after"), before: p.pattern("before")}
	if at.after != nil && at.before != nil {
		p.Fail("before", "after is set too: set only one of them")
	}

	return at
}

func (p position) index(t text) int {
	if p.before != nil {
		if at := t.find(p.before.MatchString); len(at) > 0 {
			return at[0]
		}

		return len(t)
	}

	if p.after != nil {
		if at := t.find(p.after.MatchString); len(at) > 0 {
			return at[len(at)-1] + 1
		}
	}

	return len(t)
}
