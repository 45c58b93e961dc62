package template

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A problem is the error of a function of this package.
type problem struct {
	function string // as called by the template; empty: not called by name
	text     string
	safe     bool // text contains only parts of the NodeConfig or of facts
}

func (p *problem) Error() string {
	if p.function == "" {
		return p.text
	}
	return p.function + ": " + p.text
}

// failure returns a problem whose text may contain part of a value.
func failure(function, format string, args ...any) error {
	return &problem{function: function, text: fmt.Sprintf(format, args...)}
}

const withheld = "details are withheld, because this NodeConfig reads Secrets"

var (
	// position matches the start of a text/template error: template: value:LINE:COLUMN:
	// executing "NAME" at <NODE>: REASON
	position = regexp.MustCompile(`^template: ` + mainName + `:(\d+)(?::(\d+))?: (?:executing ".*?" at <(?s:.*?)>: )?(?:error calling (\w+): )?`)
	// harmless matches reasons of text/template that contain no value.
	harmless = regexp.MustCompile(`^(wrong number of args for \w+: want (at least )?\d+ got \d+|wrong type for value; expected \S+; got \S+)$`)
)

// explain formats an error for people: position, function and reason. With withhold, it
// omits a reason that may contain a Secret.
func explain(err error, withhold bool) error {
	text, where, function := err.Error(), "", ""
	if m := position.FindStringSubmatch(text); m != nil {
		text, where = text[len(m[0]):], "line "+m[1]
		if before, err := strconv.Atoi(m[2]); err == nil {
			where += fmt.Sprintf(", column %d", before+1)
		}
		where += ": "
		if function = m[3]; function != "" {
			function += ": "
		}
	}
	own := (*problem)(nil)
	switch {
	case errors.As(err, &own) && (own.safe || !withhold):
		text = own.Error()
	case withhold && (own != nil || !harmless.MatchString(text)):
		text = function + withheld
	case strings.HasPrefix(text, "bad character "):
		text += `: a key with other signs than letters, digits and _ is read by index, as in index .Node.Labels "example.com/pool"`
	}
	return errors.New(where + text)
}
