package template

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"text/template"
	"unicode/utf8"
)

// functions returns the functions for templates. Each returns an error for a value of
// the wrong kind, invalid text or a result that is too long. Errors contain no values.
// No function sleeps or depends on time, randomness or the environment.
func (r *Run) functions() template.FuncMap {
	return template.FuncMap{
		"eq":            r.eq,
		"ne":            r.ne,
		"lt":            r.ordered("lt"),
		"le":            r.ordered("le"),
		"gt":            r.ordered("gt"),
		"ge":            r.ordered("ge"),
		"len":           r.len,
		"index":         r.index,
		"hasKey":        r.hasKey,
		"split":         r.split,
		"join":          r.join,
		"default":       r.orElse,
		"required":      r.required,
		"fail":          r.fail,
		"int":           r.int,
		"print":         r.print,
		"printf":        r.printf,
		"quote":         r.quote,
		"shellQuote":    r.shellQuote,
		"hasFile":       r.ask("hasFile", Host.HasFile),
		"hasPackage":    r.ask("hasPackage", Host.HasPackage),
		"hasUnit":       r.ask("hasUnit", Host.HasUnit),
		"hasSetting":    r.hasSetting,
		"toJson":        r.toJSON,
		"toYaml":        r.toYAML,
		"upper":         r.text("upper", strings.ToUpper),
		"lower":         r.text("lower", strings.ToLower),
		"trim":          r.text("trim", strings.TrimSpace),
		"trimPrefix":    r.trimPrefix,
		"trimSuffix":    r.trimSuffix,
		"replace":       r.replace,
		"indent":        r.indent,
		"nindent":       r.nindent,
		"semverCompare": r.semverCompare,
		"contains":      r.predicate(strings.Contains),
		"hasPrefix":     r.predicate(strings.HasPrefix),
		"hasSuffix":     r.predicate(strings.HasSuffix),
		"b64enc": r.text("b64enc", func(s string) string {
			return base64.StdEncoding.EncodeToString([]byte(s))
		}),
		"b64dec": r.b64dec,
		"sha256sum": r.text("sha256sum", func(s string) string {
			sum := sha256.Sum256([]byte(s))
			return hex.EncodeToString(sum[:])
		}),
	}
}

// result enforces the size limits on a function's result.
func (r *Run) result(function, s string) (string, error) {
	if len(s) > MaxOutput {
		return "", tooLong(function)
	}
	return s, r.spend(len(s))
}

// text adapts a string function whose output is not much longer than its input.
func (r *Run) text(name string, f func(string) string) func(string) (string, error) {
	return func(s string) (string, error) {
		if err := r.spend(len(s)); err != nil {
			return "", err
		}
		return r.result(name, f(s))
	}
}

// predicate adapts a string test to pipeline argument order.
func (r *Run) predicate(f func(s, part string) bool) func(part, s string) (bool, error) {
	return func(part, s string) (bool, error) { return f(s, part), r.spend(len(part) + len(s)) }
}

func (r *Run) trimPrefix(prefix, s string) (string, error) {
	return r.result("trimPrefix", strings.TrimPrefix(s, prefix))
}

func (r *Run) trimSuffix(suffix, s string) (string, error) {
	return r.result("trimSuffix", strings.TrimSuffix(s, suffix))
}

func (r *Run) replace(old, with, s string) (string, error) {
	if old == "" {
		return "", failure("replace", "the text to replace is empty")
	}

	count := strings.Count(s, old)
	size := add(len(s)-count*len(old), times(count, len(with)))
	if size > MaxOutput {
		return "", tooLong("replace")
	}

	if err := r.spend(len(s)); err != nil {
		return "", err
	}

	return r.result("replace", strings.ReplaceAll(s, old, with))
}

// indent puts n spaces before every line.
func (r *Run) indent(n int, s string) (string, error) {
	return r.indented("indent", "", n, s)
}

// nindent is indent after a newline.
func (r *Run) nindent(n int, s string) (string, error) {
	return r.indented("nindent", "\n", n, s)
}

func (r *Run) indented(name, start string, n int, s string) (string, error) {
	if n < 0 {
		return "", failure(name, "the number of spaces must not be negative")
	}

	lines := 1 + strings.Count(s, "\n")
	size := add(len(start)+len(s), times(n, lines))
	if size > MaxOutput {
		return "", tooLong(name)
	}

	pad := strings.Repeat(" ", n)
	return r.result(name, start+pad+strings.ReplaceAll(s, "\n", "\n"+pad))
}

func (r *Run) b64dec(s string) (string, error) {
	b, err := base64.StdEncoding.DecodeString(s)
	if err != nil {
		return "", failure("b64dec", "the text is not valid base64 (standard alphabet, with padding)")
	}

	return r.result("b64dec", string(b))
}

// quote puts a value in double quotes, valid in YAML and Go.
func (r *Run) quote(v any) (string, error) {
	s, ok := scalar(v)
	if !ok {
		return "", failure("quote", "%s cannot be quoted", kind(v))
	}
	if !utf8.ValidString(s) {
		return "", failure("quote", "the text is not UTF-8")
	}

	return r.result("quote", strconv.Quote(s))
}

// shellQuote makes a value one word for a POSIX shell, which expands nothing in it.
func (r *Run) shellQuote(v any) (string, error) {
	s, ok := scalar(v)
	if !ok {
		return "", failure("shellQuote", "%s cannot be quoted", kind(v))
	}

	return r.result("shellQuote", "'"+strings.ReplaceAll(s, "'", `'\''`)+"'")
}

// ask adapts a question to the host.
func (r *Run) ask(name string, question func(Host, string) (bool, error)) func(string) (bool, error) {
	// It counts as this many actions, so that the templates of a NodeConfig ask at most 200 times.
	const cost = maxSteps / 200

	return func(argument string) (bool, error) {
		if r.secret {
			return false, failure(name, "cannot follow a Secret in one template: its argument may appear in the process list")
		}
		if _, err := r.count(cost); err != nil || r.data.Host == nil {
			return false, err
		}

		answer, err := question(r.data.Host, argument)
		if err != nil {
			return false, failure(name, "%v", err)
		}

		return answer, nil
	}
}

func (r *Run) hasSetting(path, setting string) (bool, error) {
	question := func(h Host, setting string) (bool, error) { return h.HasSetting(path, setting) }
	return r.ask("hasSetting", question)(setting)
}

// split splits a string at a separator.
func (r *Run) split(separator, s string) ([]string, error) {
	if separator == "" {
		return nil, failure("split", "the separator is empty")
	}

	overhead := times(16, strings.Count(s, separator))
	if err := r.spend(add(len(s), overhead)); err != nil {
		return nil, err
	}

	return strings.Split(s, separator), nil
}

func (r *Run) join(separator string, list []string) (string, error) {
	size := times(len(list), len(separator))
	for _, s := range list {
		size = add(size, len(s))
	}

	if size > add(MaxOutput, len(separator)) {
		return "", tooLong("join")
	}

	return r.result("join", strings.Join(list, separator))
}

// orElse returns value, or other if value is empty.
func (r *Run) orElse(other, value string) string {
	if value == "" {
		return other
	}
	return value
}

// required returns value, or an error if it is empty.
func (r *Run) required(message string, value any) (any, error) {
	n, err := r.len(value)
	if err != nil {
		n = 1 // numbers and booleans are never empty
	}
	if n == 0 || value == nil {
		return nil, failure("required", "%s", message)
	}

	return value, nil
}

func (r *Run) fail(message string) (string, error) {
	return "", failure("fail", "%s", message)
}

// int converts a value to a decimal integer.
func (r *Run) int(v any) (int, error) {
	switch v := v.(type) {
	case int:
		return v, nil
	case string:
		if n, err := strconv.Atoi(v); err == nil && v[0] != '+' {
			return n, nil
		}
		return 0, failure("int", "the text is not an integer")
	}

	return 0, failure("int", "%s is not an integer", kind(v))
}

// print joins strings, numbers and booleans.
func (r *Run) print(values ...any) (string, error) {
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

	return r.result("print", b.String())
}

// maxFormat is the maximum length of a format.
const maxFormat = 4 << 10

// verb matches the valid verbs of a format.
var verb = regexp.MustCompile(`%(?:%|[-0]?\d{0,2}([sqdxv]))`)

// printf supports the verbs %s %q %d %x %v %% with a width of at most two digits. Verbs
// and values must match.
func (r *Run) printf(format string, values ...any) (string, error) {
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

	if err := r.spend(size); err != nil {
		return "", err
	}

	return r.result("printf", fmt.Sprintf(format, values...))
}

// verbTakes reports whether the verb with the given letter formats a scalar of this type.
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
