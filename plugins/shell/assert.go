package shell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/structured"
)

// maxShown limits how many bytes of an unexpected value are shown. The limit is higher if the expected value is long.
const maxShown = 200

// Assert is the handler that runs a command and compares its result with the expected one. It changes nothing.
type Assert struct{ handler.AlwaysReversible }

// Name returns "assert".
func (Assert) Name() string { return "assert" }

// Params lists the parameters.
func (Assert) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "command",
			Kind:     "string",
			Required: true,
			Help:     `A read-only script to run with "sh -e", for at most a minute. keel diff and dry runs run it too.`,
		},
		{
			Name:    "status",
			Kind:    "int",
			Default: "0",
			Help:    `The expected exit status.`,
		},
		{
			Name: "equals",
			Kind: "text",
			Help: `The expected value. Without match or key, the value is the whole output, without the white space around it.`,
		},
		{
			Name: "match",
			Kind: "string",
			Help: `A regular expression with one group, which is the value. If several lines match, their distinct values are joined with spaces. If no line matches, the value is "".`,
		},
		{
			Name: "key",
			Kind: "string",
			Help: `Instead of match: the key of the value in the output. Write key and equals in the syntax of the keys handler.`,
		},
		{
			Name: "format",
			Kind: "enum:toml|yaml|json",
			Help: `With key, the format of the output.`,
		},
		{
			Name: "message",
			Kind: "string",
			Help: `What a mismatch means, and what to do about it. It is added to the error.`,
		},
	}
}

// Describe returns no objects, because an assertion changes nothing on the machine.
func (Assert) Describe(params map[string]string) handler.Resource {
	return handler.Resource{Step: "check " + excerpt(params["command"])}
}

// Validate reports every missing or invalid parameter.
func (Assert) Validate(params map[string]string) error {
	_, err := readAssertion(&handler.Values{Params: params, Raw: true})
	return err
}

type assertion struct {
	script  string
	status  int
	message string

	equals *string // nil if only the exit status is checked
	match  *regexp.Regexp
	key    structured.Key
	format structured.Format
}

func readAssertion(v *handler.Values) (assertion, error) {
	var a assertion

	a.script, _ = v.Required("command", "sshd -T")
	a.message, _ = v.Get("message")
	checkScripts(v, "command")

	if text, ok := v.Get("status"); ok {
		status, err := strconv.ParseUint(text, 10, 8)
		if err != nil {
			v.Fail("status", "%s is not a number from 0 to 255", v.Show(text))
		}

		a.status = int(status)
	}

	if text, ok := v.Get("equals"); ok {
		a.equals = &text
	}

	if text, ok := v.Get("match"); ok {
		match, err := regexp.Compile(text)
		if err != nil || match.NumSubexp() != 1 {
			v.Fail("match", `%s is not a regular expression with one group, such as "^port (.*)"`, v.Show(text))
		}

		a.match = match
	}

	a.readKey(v)

	_, hasValue := v.Params["equals"]
	if !hasValue && v.Params["match"]+v.Params["key"] != "" {
		v.Fail("equals", "is required with match or key")
	}

	return a, v.Err()
}

func (a *assertion) readKey(v *handler.Values) {
	hasKey := v.Params["key"] != ""

	switch {
	case hasKey && v.Params["match"] != "":
		v.Fail("key", "cannot be combined with match")
	case hasKey != (v.Params["format"] != ""):
		v.Fail("format", "must be used together with key: set both or neither")
	}

	a.format = v.Format()

	if text, ok := v.Get("key"); ok {
		key, err := structured.ParseKey(text)
		if err != nil {
			v.Fail("key", "%s %w", v.Show(text), err)
		}

		a.key = key
	}

	if hasKey && a.equals != nil {
		value, err := structured.ParseValue(*a.equals)
		if err != nil {
			v.Fail("equals", "%w", err)
		}

		a.equals = new(structured.Literal(value))
	}
}

// Observe runs the assertion's command, and returns the expected and the actual result. It compares
// the exit status (field "status"). If that matches and the parameter "equals" is set, it compares
// the output instead (field "value").
//
// Only the compared value is shown, and not the rest of the command's output.
func (Assert) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	a, err := readAssertion(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	want, got := a.observe(ctx, req)

	// The Note prevents the engine from attempting a correction, and from restarting services because of this drift.
	got.Path = want.Path
	got.Note = a.mismatch(want, got)

	return drift.State{want}, drift.State{got}, nil
}

// mismatch returns the message for a failed assertion, followed by the user's own message if there is one.
func (a assertion) mismatch(want, got drift.Field) string {
	text := fmt.Sprintf("the %s is %s instead of %s", want.Path, drift.Text(got.Value), drift.Text(want.Value))
	if a.message == "" {
		return text
	}

	return text + ": " + a.message
}

func (a assertion) observe(ctx context.Context, req handler.Request) (want, got drift.Field) {
	out, err := req.Query.Run(ctx, command.Cmd{
		Argv:    []string{"sh", "-ec", a.script},
		Env:     []string{home(req.Files)},
		Query:   true,
		Timeout: guardTimeout,
	})

	want = drift.Field{Path: drift.Path{"status"}, Value: int64(a.status)}
	got = drift.Field{Value: int64(0)}

	if exit, ok := errors.AsType[*command.ExitError](err); ok && !notFound.MatchString(exit.Stderr) {
		got.Value = int64(exit.Code)
	} else if err != nil {
		got.Value = unknown(explain("command", nil, err, guardTimeout, req.HidesOutput()))
	}

	if got.Value != want.Value || a.equals == nil {
		return want, got
	}

	want = drift.Field{Path: drift.Path{"value"}, Value: *a.equals}
	value, err := a.extract(out)

	switch {
	case err != nil:
		got.Value = unknown(err)
	case req.HidesOutput():
		want.Value = drift.NewSecret([]byte(*a.equals))
		got.Value = drift.NewSecret([]byte(value))
	case value == *a.equals:
		got.Value = value
	default:
		got.Value = document.Cut(value, max(maxShown, 2*len(*a.equals)))
	}

	return want, got
}

// unknown reports that an assertion could not be evaluated because of err. The kind is always
// drift.Malformed, so that a "not found" error is not taken to mean that the checked value is
// absent.
func unknown(err error) drift.Unknown {
	return drift.Unknown{Kind: drift.Malformed, Reason: err.Error()}
}

// extract returns the value to compare from the command's output, as selected by the parameter "key" or "match". The
// error does not quote the output.
func (a assertion) extract(out []byte) (string, error) {
	switch {
	case a.key != nil:
		content, err := a.format.Parse(out)
		if err != nil {
			return "", fmt.Errorf("the output of the command is not valid %s", strings.ToUpper(string(a.format)))
		}

		value, exists := content.Get(a.key)
		if _, isTable := value.(structured.Table); isTable {
			return "a table", nil
		}
		if !exists {
			return "not set", nil
		}

		return structured.Literal(value), nil

	case a.match != nil:
		var values []string

		seen := map[string]bool{}

		for line := range strings.Lines(string(out)) {
			match := a.match.FindStringSubmatch(strings.TrimRight(line, "\r\n"))
			if match != nil && !seen[match[1]] {
				seen[match[1]] = true
				values = append(values, match[1])
			}
		}

		return strings.Join(values, " "), nil

	default:
		return strings.TrimSpace(string(out)), nil
	}
}

// Ensure returns an error unless the assertion holds.
func (h Assert) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	c.Query = c.Run // bypass the query cache

	declared, observed, err := h.Observe(ctx, c.Request)
	if err != nil {
		return false, err
	}

	if finding := drift.Compare(declared, observed)[0]; finding.Verdict != drift.Same {
		return false, errors.New(cmp.Or(finding.Note, finding.Reason))
	}

	return false, nil
}
