package template

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strconv"
	"strings"
	"text/template"
)

// functions returns the functions that templates can call. Each function returns an error for a value of the wrong
// kind, for invalid text, or for a result that is too long. An error that may contain a value is never marked as safe
// to print, so it is hidden if the NodeConfig reads Secrets. No function sleeps, or depends on time, randomness or
// environment variables.
func (r *Run) functions() template.FuncMap {
	text := textFunctions{&r.budget}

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
		"split":         text.split,
		"join":          text.join,
		"default":       r.orElse,
		"required":      r.required,
		"fail":          r.fail,
		"int":           r.int,
		"print":         text.print,
		"printf":        text.printf,
		"quote":         text.quote,
		"shellQuote":    text.shellQuote,
		"hasFile":       r.ask("hasFile", HostQuerier.HasFile),
		"hasPackage":    r.ask("hasPackage", HostQuerier.HasPackage),
		"hasUnit":       r.ask("hasUnit", HostQuerier.HasUnit),
		"hasSetting":    r.hasSetting,
		"toJson":        r.toJSON,
		"toYaml":        r.toYAML,
		"upper":         text.converter("upper", strings.ToUpper),
		"lower":         text.converter("lower", strings.ToLower),
		"trim":          text.converter("trim", strings.TrimSpace),
		"trimPrefix":    text.trimPrefix,
		"trimSuffix":    text.trimSuffix,
		"replace":       text.replace,
		"indent":        text.indent,
		"nindent":       text.nindent,
		"semverCompare": r.semverCompare,
		"contains":      text.predicate(strings.Contains),
		"hasPrefix":     text.predicate(strings.HasPrefix),
		"hasSuffix":     text.predicate(strings.HasSuffix),
		"b64enc": text.converter("b64enc", func(s string) string {
			return base64.StdEncoding.EncodeToString([]byte(s))
		}),
		"b64dec": text.b64dec,
		"sha256sum": text.converter("sha256sum", func(s string) string {
			sum := sha256.Sum256([]byte(s))
			return hex.EncodeToString(sum[:])
		}),
	}
}

// ask turns a method of HostQuerier into a template function with the given name.
func (r *Run) ask(name string, question func(HostQuerier, string) (bool, error)) func(string) (bool, error) {
	// Each call is charged as this many actions, so that the templates of a NodeConfig query the host at most 200
	// times.
	const cost = maxSteps / 200

	return func(argument string) (bool, error) {
		if r.secret {
			return false, failure(name, "cannot be called after the template has read a Secret: "+
				"its argument may appear in the process list")
		}
		if _, err := r.budget.count(cost); err != nil || r.data.Host == nil {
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
	question := func(h HostQuerier, setting string) (bool, error) { return h.HasSetting(path, setting) }
	return r.ask("hasSetting", question)(setting)
}

// orElse implements the template function "default". It returns its second argument, or the first if the second is
// empty.
func (r *Run) orElse(other, value string) string {
	if value == "" {
		return other
	}
	return value
}

// required returns the given value, or an error if the value is empty.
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

// int converts a string of decimal digits to an integer. An integer is returned unchanged.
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
