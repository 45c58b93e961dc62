package conf

import (
	"net/netip"
	"slices"
	"strings"
)

// An HBARule is one record of PostgreSQL's pg_hba.conf. The authentication options of the record are discarded, because
// they may contain passwords.
type HBARule struct {
	Line      int
	Type      string // a connection type such as local or host, or Include, IncludeIfExists or IncludeDir
	Path      string // the included file or directory; empty for other records
	Databases []HBAName
	Users     []HBAName
	// Address selects the clients that the rule applies to. It is a network prefix in canonical form, one of the
	// keywords all, samehost and samenet, a host name, or a domain suffix such as .example.org. Keel never resolves the
	// names.
	Address string
	Method  string
}

// An HBAName is the name of a database or a role in pg_hba.conf. A Quoted name is never a keyword such as all.
type HBAName struct {
	Text   string
	Quoted bool
}

// ParseHBA parses a pg_hba.conf of PostgreSQL 14 or newer. An error means that the server
// rejects the whole file.
func ParseHBA(text string) ([]HBARule, error) {
	var rules []HBARule
	logical := ""
	start := 0

	for number, line := range rawLines(text) {
		if logical == "" {
			start = number
		}

		more, continued := strings.CutSuffix(line, `\`)
		logical += more

		if continued {
			continue
		}

		fields, ok := hbaFields(logical)
		logical = ""

		if !ok {
			return nil, syntaxError(start, "missing closing quote")
		}

		if len(fields) == 0 {
			continue
		}

		rule, problem := hbaRule(fields)
		if problem != "" {
			return nil, syntaxError(start, problem)
		}

		rule.Line = start
		rules = append(rules, rule)
	}

	if logical != "" {
		return nil, syntaxError(start, "the file ends with a backslash")
	}

	return rules, nil
}

// hbaFields splits a line into fields, each of which is a comma-separated list of names. An unquoted "#" starts a
// comment. It returns false if a quote is not closed.
func hbaFields(line string) (fields [][]HBAName, ok bool) {
	afterComma := false // a trailing comma continues the field
	for {
		line = strings.TrimLeft(line, " \t\r\n,")
		if line == "" || line[0] == '#' {
			return fields, true
		}

		name, rest, ok := cutHBAName(line)
		if !ok {
			return nil, false
		}

		if afterComma {
			fields[len(fields)-1] = append(fields[len(fields)-1], name)
		} else {
			fields = append(fields, []HBAName{name})
		}

		afterComma = strings.HasPrefix(rest, ",")
		line = rest
	}
}

// cutHBAName parses the name at the start of text, and returns the name and the remaining text. Inside double quotes,
// two consecutive double quotes stand for a literal one. It returns false if a quote is not closed.
func cutHBAName(text string) (name HBAName, rest string, ok bool) {
	var unquoted strings.Builder
	inQuotes := false

	end := 0
	for ; end < len(text); end++ {
		c := text[end]
		if !inQuotes && strings.ContainsRune(" \t\r\n,#", rune(c)) {
			break
		}

		switch {
		case c != '"':
			unquoted.WriteByte(c)
		case inQuotes && strings.HasPrefix(text[end:], `""`):
			unquoted.WriteByte('"')
			end++
		default:
			inQuotes = !inQuotes
		}
	}

	return HBAName{Text: unquoted.String(), Quoted: text[0] == '"'}, text[end:], !inQuotes
}

// An hbaRecord holds the fields of a record that have not been parsed yet.
type hbaRecord [][]HBAName

// word consumes the next field and returns its text. The result is "" if no field is left, or if the field is a list of
// several names.
func (r *hbaRecord) word() string {
	if len(*r) == 0 {
		return ""
	}

	field := (*r)[0]
	*r = (*r)[1:]

	if len(field) != 1 {
		return ""
	}
	return field[0].Text
}

// address consumes the address field. After an IP address without a prefix length, it also consumes the netmask field.
// If the address is invalid, the second result says why.
func (r *hbaRecord) address() (address, problem string) {
	quoted := len(*r) > 0 && (*r)[0][0].Quoted
	address = r.word()
	if address == "" {
		return "", "missing address"
	}

	if ip, err := netip.ParseAddr(address); err == nil {
		mask := r.word()
		prefix, ok := Prefix(address, mask)
		if !ok || !strings.ContainsAny(mask, ".:") || prefix.Addr().Is4() != ip.Is4() {
			return address, "the address has no valid netmask"
		}

		return prefix.String(), ""
	}

	if prefix, err := netip.ParsePrefix(address); err == nil {
		return prefix.Masked().String(), ""
	}

	switch {
	case strings.Contains(address, "/"):
		return address, "invalid network prefix, or a host name with a prefix length"
	case quoted && slices.Contains([]string{"all", "samehost", "samenet"}, address):
		return `"` + address + `"`, "" // keep the quotes: this is a host name, not the keyword
	}

	return address, ""
}

// hbaRule parses one record of pg_hba.conf. If the record is invalid, the second result says why.
func hbaRule(fields hbaRecord) (rule HBARule, problem string) {
	rule.Type = fields.word()
	switch rule.Type {
	case Include, IncludeIfExists, IncludeDir:
		rule.Path = fields.word()
		if rule.Path == "" || len(fields) > 0 {
			return rule, "an include directive needs exactly one path"
		}

		return rule, ""
	case "local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc": // parsed below
	default:
		return rule, "unknown connection type"
	}

	if len(fields) < 2 {
		return rule, "missing database or user"
	}

	rule.Databases = fields[0]
	rule.Users = fields[1]
	fields = fields[2:]

	if rule.Type != "local" {
		rule.Address, problem = fields.address()
		if problem != "" {
			return rule, problem
		}
	}

	rule.Method = fields.word()
	if !supportsMethod(rule.Type, rule.Method) {
		return rule, "invalid authentication method"
	}

	for _, option := range fields {
		if !strings.Contains(option[0].Text, "=") {
			return rule, "an option is not of the form NAME=VALUE"
		}
	}

	return rule, ""
}

// supportsMethod reports whether a connection type can use an authentication method.
func supportsMethod(connectionType, method string) bool {
	switch method {
	case "peer":
		return connectionType == "local"
	case "cert":
		return connectionType == "hostssl"
	default:
		return slices.Contains(hbaMethods(), method)
	}
}

func hbaMethods() []string {
	return []string{
		"trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap",
		"radius", "cert", "pam", "bsd", "oauth",
	}
}
