package conf

import (
	"net/netip"
	"slices"
	"strings"
)

// An HBARule is a record of pg_hba.conf. Its options are not kept, since they may hold
// passwords.
type HBARule struct {
	Line      int
	Type      string // local, host, hostssl …, or Include, IncludeIfExists and IncludeDir
	Path      string // of an include
	Databases []HBAName
	Users     []HBAName
	// Address is the client: a prefix in canonical form, all, samehost, samenet, a host
	// name, or a suffix such as .example.org. Names are never resolved.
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
			return nil, syntaxError(start, "a quote without an end")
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
		return nil, syntaxError(start, "a backslash at the end of the file")
	}

	return rules, nil
}

// hbaFields splits a line into fields, each a list of names with commas. "#" begins a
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

// cutHBAName returns the name at the start of text, in which "" in quotes is a quote. It
// returns false if a quote is not closed.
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

// An hbaRecord holds the fields that have not been parsed yet.
type hbaRecord [][]HBAName

// word consumes the next field. It returns "" unless that is a single word.
func (f *hbaRecord) word() string {
	if len(*f) == 0 {
		return ""
	}

	field := (*f)[0]
	*f = (*f)[1:]

	if len(field) != 1 {
		return ""
	}
	return field[0].Text
}

// address consumes an address, and its netmask if that is a field of its own. problem
// describes an invalid one.
func (f *hbaRecord) address() (address, problem string) {
	quoted := len(*f) > 0 && (*f)[0][0].Quoted
	address = f.word()
	if address == "" {
		return "", "no address"
	}

	if ip, err := netip.ParseAddr(address); err == nil {
		mask := f.word()
		prefix, ok := Prefix(address, mask)
		if !ok || !strings.ContainsAny(mask, ".:") || prefix.Addr().Is4() != ip.Is4() {
			return address, "an address without a netmask"
		}

		return prefix.String(), ""
	}

	if prefix, err := netip.ParsePrefix(address); err == nil {
		return prefix.Masked().String(), ""
	}

	switch {
	case strings.Contains(address, "/"):
		return address, "a host name with a prefix length, or an invalid prefix"
	case quoted && slices.Contains([]string{"all", "samehost", "samenet"}, address):
		return `"` + address + `"`, "" // a host with that name
	}

	return address, ""
}

// hbaRule parses one record. problem describes an invalid one.
func hbaRule(fields hbaRecord) (rule HBARule, problem string) {
	rule.Type = fields.word()
	switch rule.Type {
	case Include, IncludeIfExists, IncludeDir:
		rule.Path = fields.word()
		if rule.Path == "" || len(fields) > 0 {
			return rule, "an include without a single path"
		}

		return rule, ""
	case "local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc": // a rule follows
	default:
		return rule, "not a connection type"
	}

	if len(fields) < 2 {
		return rule, "no database or no user"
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
		return rule, "not an authentication method"
	}

	for _, option := range fields {
		if !strings.Contains(option[0].Text, "=") {
			return rule, "an option without ="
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
