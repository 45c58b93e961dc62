package conf

import (
	"errors"
	"net/url"
	"strings"
)

// errConninfo deliberately does not quote the connection string, which may contain a password.
var errConninfo = errors.New("not a valid libpq connection string")

// ParseConninfo returns the host and the port of a libpq connection string, which is either a list of "key=value" pairs
// or a postgresql:// URI. A value that is not set is returned as "". If the string names several hosts, the results are
// comma-separated lists. All other settings, including the password, are discarded.
func ParseConninfo(text string) (host, port string, err error) {
	for _, scheme := range []string{"postgresql://", "postgres://"} {
		if rest, ok := strings.CutPrefix(text, scheme); ok {
			return conninfoURI(rest)
		}
	}

	values := map[string]string{}
	for {
		text = strings.TrimLeft(text, Whitespace)
		if text == "" {
			return conninfoHost(values), values["port"], nil
		}

		key, rest, ok := strings.Cut(text, "=")
		key = strings.TrimRight(key, Whitespace)
		if !ok || key == "" || strings.ContainsAny(key, Whitespace) {
			return "", "", errConninfo
		}

		values[key], text, ok = conninfoValue(strings.TrimLeft(rest, Whitespace))
		if !ok {
			return "", "", errConninfo
		}
	}
}

// conninfoHost returns the host that libpq connects to: hostaddr takes precedence over host.
func conninfoHost(values map[string]string) string {
	if a := values["hostaddr"]; a != "" {
		return a
	}
	return values["host"]
}

// conninfoValue parses the value at the start of text, and returns the value and the remaining text. A value is a word
// or a string in single quotes. In both forms, a backslash escapes the next character. It returns false if the closing
// quote is missing.
func conninfoValue(text string) (value, rest string, ok bool) {
	text, quoted := strings.CutPrefix(text, "'")
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '\\' && i+1 < len(text):
			i++
			b.WriteByte(text[i])
		case quoted && c == '\'', !quoted && strings.ContainsRune(Whitespace, rune(c)):
			return b.String(), text[i+1:], true
		case c != '\\':
			b.WriteByte(c)
		}
	}

	return b.String(), "", !quoted
}

// conninfoURI returns the host and the port of a connection URI. Pass only the part after the scheme, in the form
// user:password@host:port,host:port/name?key=value.
func conninfoURI(text string) (host, port string, err error) {
	// Remove the credentials before looking for the query, because libpq allows a question mark in a password.
	if at := strings.IndexAny(text, "@/"); at >= 0 && text[at] == '@' {
		text = text[at+1:]
	}

	text, query, _ := strings.Cut(text, "?")
	text, _, _ = strings.Cut(text, "/")

	var hosts, ports []string
	for part := range strings.SplitSeq(text, ",") {
		host, port, err := conninfoServer(part)
		if err != nil {
			return "", "", err
		}

		hosts = append(hosts, host)
		ports = append(ports, port)
	}

	values := map[string]string{"host": strings.Join(hosts, ",")}
	if strings.Join(ports, "") != "" {
		values["port"] = strings.Join(ports, ",")
	}

	for pair := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(pair, "=")
		if key != "host" && key != "hostaddr" && key != "port" {
			continue
		}

		values[key], err = url.PathUnescape(value)
		if err != nil {
			return "", "", errConninfo
		}
	}

	return conninfoHost(values), values["port"], nil
}

// conninfoServer parses one server of a URI, in the form host:port or [address]:port. The port is optional.
func conninfoServer(text string) (host, port string, err error) {
	if inner, bracketed := strings.CutPrefix(text, "["); bracketed {
		address, rest, closed := strings.Cut(inner, "]")
		if !closed || (rest != "" && rest[0] != ':') {
			return "", "", errConninfo
		}

		host = address
		port = strings.TrimPrefix(rest, ":")
	} else {
		host, port, _ = strings.Cut(text, ":")
	}

	host, err = url.PathUnescape(host)
	if err != nil {
		return "", "", errConninfo
	}

	return host, port, nil
}
