package template

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// textFunctions are the template functions that format and edit text. They use only their arguments, and have no access
// to the template's data.
type textFunctions struct{ budget *budget }

// converter turns a string function into a template function that is charged to the budget. The output of f must not be
// much longer than its input, because the size is only checked afterwards.
func (t textFunctions) converter(name string, f func(string) string) func(string) (string, error) {
	return func(s string) (string, error) {
		if err := t.budget.spend(len(s)); err != nil {
			return "", err
		}
		return t.budget.result(name, f(s))
	}
}

// predicate turns a test such as strings.Contains into a template function. It swaps the arguments, so that the string
// to test comes last and can be piped in.
func (t textFunctions) predicate(f func(s, part string) bool) func(part, s string) (bool, error) {
	return func(part, s string) (bool, error) { return f(s, part), t.budget.spend(len(part) + len(s)) }
}

func (t textFunctions) trimPrefix(prefix, s string) (string, error) {
	return t.budget.result("trimPrefix", strings.TrimPrefix(s, prefix))
}

func (t textFunctions) trimSuffix(suffix, s string) (string, error) {
	return t.budget.result("trimSuffix", strings.TrimSuffix(s, suffix))
}

func (t textFunctions) replace(old, with, s string) (string, error) {
	if old == "" {
		return "", failure("replace", "the text to replace is empty")
	}

	count := strings.Count(s, old)
	size := add(len(s)-count*len(old), times(count, len(with)))
	if size > MaxOutput {
		return "", tooLong("replace")
	}

	if err := t.budget.spend(len(s)); err != nil {
		return "", err
	}

	return t.budget.result("replace", strings.ReplaceAll(s, old, with))
}

// indent puts n spaces before every line.
func (t textFunctions) indent(n int, s string) (string, error) {
	return t.indented("indent", "", n, s)
}

// nindent is like indent, but starts the result with a newline.
func (t textFunctions) nindent(n int, s string) (string, error) {
	return t.indented("nindent", "\n", n, s)
}

func (t textFunctions) indented(name, start string, n int, s string) (string, error) {
	if n < 0 {
		return "", failure(name, "the number of spaces must not be negative")
	}

	lines := 1 + strings.Count(s, "\n")
	size := add(len(start)+len(s), times(n, lines))
	if size > MaxOutput {
		return "", tooLong(name)
	}

	pad := strings.Repeat(" ", n)
	return t.budget.result(name, start+pad+strings.ReplaceAll(s, "\n", "\n"+pad))
}

func (t textFunctions) b64dec(s string) (string, error) {
	b, err := base64.StdEncoding.DecodeString(s)
	if err != nil {
		return "", failure("b64dec", "the text is not valid base64 (standard alphabet, with padding)")
	}

	return t.budget.result("b64dec", string(b))
}

// quote puts a value in double quotes, with escapes that are valid in both YAML and Go.
func (t textFunctions) quote(v any) (string, error) {
	s, ok := scalar(v)
	if !ok {
		return "", failure("quote", "%s cannot be quoted", kind(v))
	}
	if !utf8.ValidString(s) {
		return "", failure("quote", "the text is not UTF-8")
	}

	return t.budget.result("quote", strconv.Quote(s))
}

// shellQuote quotes a value so that a POSIX shell reads it as one word, and expands nothing in it.
func (t textFunctions) shellQuote(v any) (string, error) {
	s, ok := scalar(v)
	if !ok {
		return "", failure("shellQuote", "%s cannot be quoted", kind(v))
	}

	return t.budget.result("shellQuote", "'"+strings.ReplaceAll(s, "'", `'\''`)+"'")
}

// split splits a string at a separator.
func (t textFunctions) split(separator, s string) ([]string, error) {
	if separator == "" {
		return nil, failure("split", "the separator is empty")
	}

	overhead := times(16, strings.Count(s, separator))
	if err := t.budget.spend(add(len(s), overhead)); err != nil {
		return nil, err
	}

	return strings.Split(s, separator), nil
}

func (t textFunctions) join(separator string, list []string) (string, error) {
	size := times(len(list), len(separator))
	for _, s := range list {
		size = add(size, len(s))
	}

	if size > add(MaxOutput, len(separator)) {
		return "", tooLong("join")
	}

	return t.budget.result("join", strings.Join(list, separator))
}

// print concatenates strings, numbers and booleans, without separators.
func (t textFunctions) print(values ...any) (string, error) {
	var b strings.Builder
	for _, v := range values {
		s, ok := scalar(v)
		if !ok {
			return "", failure("print", "%s cannot be printed", kind(v))
		}
		if b.Len()+len(s) > MaxOutput {
			return "", tooLong("print")
		}

		b.WriteString(s)
	}

	return t.budget.result("print", b.String())
}

// maxFormat is the maximum length of a printf format, in bytes.
const maxFormat = 4 << 10

// verb matches the format verbs that printf supports.
var verb = regexp.MustCompile(`%(?:%|[-0]?\d{0,2}([sqdxv]))`)

// printf is a restricted fmt.Sprintf. It supports the verbs %s %q %d %x %v and %%, with a width of at most two digits.
// It returns an error if the number or the types of the values do not match the verbs.
func (t textFunctions) printf(format string, values ...any) (string, error) {
	if len(format) > maxFormat {
		return "", failure("printf", "the format is longer than %d bytes", maxFormat)
	}

	rest := values
	size := len(format) // an upper bound of the result

	for _, match := range verb.FindAllStringSubmatch(format, -1) {
		letter := match[1]
		if letter == "" { // %%
			continue
		}
		if len(rest) == 0 {
			return "", failure("printf", "too few arguments for the format")
		}

		text, isScalar := scalar(rest[0])
		if !isScalar || !verbTakes(letter, rest[0]) {
			return "", failure("printf", "%%%s does not take %s", letter, kind(rest[0]))
		}

		size = add(size, 100+4*len(text))
		rest = rest[1:]
	}

	switch {
	case len(rest) > 0:
		return "", failure("printf", "too many arguments for the format")
	case strings.Contains(verb.ReplaceAllString(format, ""), "%"):
		return "", failure("printf", "unsupported format verb: use %%s %%q %%d %%x %%v %%%%")
	case size > 4*MaxOutput:
		return "", tooLong("printf")
	}

	if err := t.budget.spend(size); err != nil {
		return "", err
	}

	return t.budget.result("printf", fmt.Sprintf(format, values...))
}

// verbTakes reports whether the format verb with the given letter accepts a value of this type.
func verbTakes(letter string, value any) bool {
	_, isText := value.(string)
	_, isInt := value.(int)

	switch letter {
	case "d":
		return isInt
	case "s", "q":
		return isText
	case "x":
		return isText || isInt
	default:
		return true
	}
}
