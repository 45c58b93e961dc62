package conf

import (
	"strconv"
	"strings"
)

// ParseRedis returns the port and include directives of a redis.conf. An error means that Redis would refuse to start
// with this file.
func ParseRedis(text string) ([]Directive, error) {
	var found []Directive
	for number, line := range trimmedLines(text) {
		if line == "" || line[0] == '#' {
			continue
		}

		args, ok := redisWords(line)
		if !ok {
			return nil, syntaxError(number, "unbalanced quotes")
		}
		if len(args) == 0 {
			continue
		}

		name := strings.ToLower(args[0])
		if name == Include || name == "port" {
			found = append(found, Directive{Line: number, Name: name, Args: args[1:]})
		}
	}

	return found, nil
}

// redisWords splits a line into words, as Redis does. Double quotes allow C escape sequences such as \n and \x41, and
// single quotes allow only \'. It returns false if a quote is not closed, or if a closing quote is followed by anything
// but white space or the end of the line.
func redisWords(line string) (words []string, ok bool) {
	for {
		line = strings.TrimLeft(line, Whitespace)
		if line == "" {
			return words, true
		}

		var word strings.Builder
		for line != "" && !strings.ContainsRune(Whitespace, rune(line[0])) {
			quote := line[0]
			if quote != '"' && quote != '\'' {
				word.WriteByte(line[0])
				line = line[1:]
				continue
			}

			inner, rest, closed := redisQuoted(line[1:], quote)
			endsWord := rest == "" || strings.ContainsRune(Whitespace, rune(rest[0]))
			if !closed || !endsWord {
				return nil, false
			}

			word.WriteString(inner)
			line = rest
		}

		words = append(words, word.String())
	}
}

func redisQuoted(line string, quote byte) (inner, rest string, closed bool) {
	var b strings.Builder
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case c == quote:
			return b.String(), line[i+1:], true
		case c != '\\', i+1 == len(line), quote == '\'' && line[i+1] != '\'': // not an escape sequence
			b.WriteByte(c)
		case quote == '"' && line[i+1] == 'x' && i+3 < len(line) && isHex(line[i+2:i+4]):
			n, _ := strconv.ParseUint(line[i+2:i+4], 16, 8)
			b.WriteByte(byte(n))
			i += 3
		default:
			i++
			at := strings.IndexByte("nrtba", line[i])
			if quote == '"' && at >= 0 {
				b.WriteByte("\n\r\t\b\a"[at])
			} else {
				b.WriteByte(line[i])
			}
		}
	}

	return "", "", false
}

func isHex(s string) bool {
	_, err := strconv.ParseUint(s, 16, 8)
	return err == nil
}
