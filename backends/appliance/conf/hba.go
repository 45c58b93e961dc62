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

// An HBAName is a database or a role. A Quoted name is never a keyword such as all.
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

		rule, what := hbaRule(fields)
		if what != "" {
			return nil, syntaxError(start, what)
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
// comment, and "" in quotes is a quote.
func hbaFields(line string) (fields [][]HBAName, ok bool) {
	more := false // a trailing comma continues the field
	for {
		line = strings.TrimLeft(line, " \t\r\n,")
		if line == "" || line[0] == '#' {
			return fields, true
		}

		var b strings.Builder
		i := 0
		in := false

		for ; i < len(line); i++ {
			if !in && strings.ContainsRune(" \t\r\n,#", rune(line[i])) {
				break
			}

			switch {
			case line[i] != '"':
				b.WriteByte(line[i])
			case in && strings.HasPrefix(line[i:], `""`):
				b.WriteByte('"')
				i++
			default:
				in = !in
			}
		}

		if in {
			return nil, false
		}

		name := HBAName{b.String(), line[0] == '"'}
		if more {
			fields[len(fields)-1] = append(fields[len(fields)-1], name)
		} else {
			fields = append(fields, []HBAName{name})
		}

		more = strings.HasPrefix(line[i:], ",")
		line = line[i:]
	}
}

// hbaRule parses one record. what describes the error if it is invalid.
func hbaRule(fields [][]HBAName) (rule HBARule, what string) {
	one := func() (word string) { // the next field, if it is a single word
		if len(fields) > 0 && len(fields[0]) == 1 {
			word = fields[0][0].Text
		}

		fields = fields[min(1, len(fields)):]
		return word
	}

	rule.Type = one()
	if slices.Contains([]string{Include, IncludeIfExists, IncludeDir}, rule.Type) {
		rule.Path = one()
		if rule.Path == "" || len(fields) > 0 {
			return rule, "an include without a single path"
		}

		return rule, ""
	}

	if !slices.Contains([]string{"local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}, rule.Type) {
		return rule, "not a connection type"
	}
	if len(fields) < 2 {
		return rule, "no database or no user"
	}

	rule.Databases = fields[0]
	rule.Users = fields[1]
	fields = fields[2:]

	if rule.Type != "local" {
		quoted := len(fields) > 0 && fields[0][0].Quoted
		rule.Address = one()
		if rule.Address == "" {
			return rule, "no address"
		}

		a, err := netip.ParseAddr(rule.Address)
		if err == nil {
			mask := one()
			p, ok := Prefix(rule.Address, mask)
			if !ok || !strings.ContainsAny(mask, ".:") || p.Addr().Is4() != a.Is4() {
				return rule, "an address without a netmask"
			}

			rule.Address = p.String()
		} else if p, err := netip.ParsePrefix(rule.Address); err == nil {
			rule.Address = p.Masked().String()
		} else if strings.Contains(rule.Address, "/") {
			return rule, "a host name with a prefix length, or an invalid prefix"
		} else if quoted && slices.Contains([]string{"all", "samehost", "samenet"}, rule.Address) {
			rule.Address = `"` + rule.Address + `"` // a host with that name
		}
	}

	rule.Method = one()
	wrongType := (rule.Method == "peer" && rule.Type != "local") || (rule.Method == "cert" && rule.Type != "hostssl")
	if !slices.Contains(hbaMethods(), rule.Method) || wrongType {
		return rule, "not an authentication method"
	}

	for _, option := range fields {
		if !strings.Contains(option[0].Text, "=") {
			return rule, "an option without ="
		}
	}

	return rule, ""
}

func hbaMethods() []string {
	return []string{
		"trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap",
		"radius", "cert", "pam", "bsd", "oauth",
	}
}
