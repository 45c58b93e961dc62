package template

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// funcError is an error raised by a template function or hook.
type funcError struct {
	function string // empty for hooks
	text     string
	safe     bool // text cannot contain Secret data
}

func (e *funcError) Error() string {
	if e.function == "" {
		return e.text
	}
	return e.function + ": " + e.text
}

// failure returns the error of a template function. The text may contain a secret value, so it is hidden from the user
// if the NodeConfig reads Secrets; see explain.
func failure(function, format string, args ...any) error {
	return &funcError{function: function, text: fmt.Sprintf(format, args...)}
}

const escapeHint = `: if this is meant for another program, write {{ "{{" }} for each {{`

const withheld = "details are withheld, because this NodeConfig reads Secrets"

var (
	// position matches the start of a text/template error: template: value:LINE:COLUMN:
	// executing "NAME" at <NODE>: REASON
	position = regexp.MustCompile(`^template: ` + mainName +
		`:(\d+)(?::(\d+))?: (?:executing ".*?" at <(?s:.*?)>: )?(?:error calling (\w+): )?`)
	// foreign matches the errors that typically result from text in another template language, such as that of
	// Prometheus or Jinja.
	foreign = regexp.MustCompile(`^(undefined variable |function ".*" not defined$)`)
	// harmless matches the text/template errors that contain no values.
	harmless = regexp.MustCompile(`^(wrong number of args for \w+: want (at least )?\d+ got \d+|wrong type for value; expected \S+; got \S+)$`)
)

// explain rewrites a text/template error for the user, as position, function and reason. If withhold is true, it omits
// any reason that may contain Secret data.
func explain(err error, withhold bool) error {
	text := err.Error()
	where := ""
	function := ""

	if m := position.FindStringSubmatch(text); m != nil {
		text = text[len(m[0]):]
		where = "line " + m[1]
		if before, err := strconv.Atoi(m[2]); err == nil {
			where += fmt.Sprintf(", column %d", before+1)
		}

		where += ": "
		function = m[3]
		if function != "" {
			function += ": "
		}
	}

	own, isOwn := errors.AsType[*funcError](err)
	switch {
	case isOwn && (own.safe || !withhold):
		text = own.Error()
	case withhold && (isOwn || !harmless.MatchString(text)):
		text = function + withheld
	case strings.HasPrefix(text, "bad character "):
		text += `: if a key has characters other than letters, digits and _, read it with index, as in index .Node.Labels "example.com/pool"`
	case foreign.MatchString(text):
		text += escapeHint
	}

	return errors.New(where + text)
}
