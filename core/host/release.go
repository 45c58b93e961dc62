package host

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
)

// maxRelease is the maximum size of an os-release file in bytes.
const maxRelease = 64 << 10

// A Variable is one value from os-release, or the error from parsing that value.
type Variable struct {
	Value string
	Err   error // names file and line
}

// Release returns the variables of the machine's os-release(5).
func (v *View) Release() (map[string]Variable, error) {
	files := []string{"/etc/os-release", "/usr/lib/os-release"} // only the first file that exists is read
	for _, file := range files {
		data, err := v.Read(file, maxRelease)
		if IsMissing(err) {
			continue
		}
		if err != nil {
			return nil, err
		}

		return parseRelease(file, data), nil
	}

	return nil, fmt.Errorf("neither %s exists", strings.Join(files, " nor "))
}

// parseRelease parses the text of os-release. As in a shell, the last assignment to a name wins.
func parseRelease(file string, data []byte) map[string]Variable {
	variables := map[string]Variable{}
	number := 0
	for line := range strings.Lines(string(data)) {
		number++

		name, raw, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || strings.HasPrefix(name, "#") {
			continue
		}

		value, err := unquote(raw)
		if err == nil && value != "" {
			err = ValidateLine(value)
		}

		if err != nil {
			value = ""
			err = fmt.Errorf("line %d of %s: %w", number, file, err)
		}

		variables[name] = Variable{value, err}
	}

	return variables
}

// unsafeBare are characters that a value without quotes must not contain.
const unsafeBare = " \t\"'$`;&|<>()"

// unquote returns the value of an assignment, following the rules of the shell. Inside double quotes, a backslash
// escapes only $, ", ` and itself. Inside single quotes it escapes nothing, and without quotes it escapes any
// character.
func unquote(raw string) (string, error) {
	if raw == "" {
		return "", nil
	}

	quote := raw[0]
	start := 1
	escapable := ""
	stop := ""

	switch quote {
	case '"':
		escapable = "$\"`\\"
		stop = "$`"
	case '\'': // everything is literal
	default:
		quote = 0
		start = 0
		stop = unsafeBare
	}

	var b strings.Builder
	for i := start; i < len(raw); i++ {
		c := raw[i]
		switch {
		case quote != 0 && c == quote:
			if i+1 < len(raw) {
				return "", errors.New("unexpected text after the closing quote")
			}
			return b.String(), nil
		case c == '\\' && quote != '\'':
			if i+1 == len(raw) {
				return "", errors.New("the value ends with a backslash")
			}

			if quote == 0 || strings.IndexByte(escapable, raw[i+1]) >= 0 {
				i++
				c = raw[i]
			}
		case strings.IndexByte(stop, c) >= 0:
			return "", fmt.Errorf("%q must be escaped, or the value put in quotes", c)
		}

		b.WriteByte(c)
	}

	if quote != 0 {
		return "", errors.New("the closing quote is missing")
	}

	return b.String(), nil
}

// ValidateLine returns an error unless text is a single printable line.
func ValidateLine(text string) error {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }

	switch {
	case text == "":
		return errors.New("the value is empty")
	case strings.ContainsFunc(text, unprintable):
		return errors.New("the value contains unprintable characters")
	}

	return nil
}
