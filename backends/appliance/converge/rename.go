package converge

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// defaultDestinations is the setting that Postfix uses if main.cf does not set mydestination.
const defaultDestinations = "mydestination = $myhostname, localhost.$mydomain, localhost"

var (
	hostToken     = regexp.MustCompile(`[\w.${}()-]+`)
	myHostname    = regexp.MustCompile(`(?m)^myhostname` + postfixValue)
	myDestination = regexp.MustCompile(`(?m)^mydestination` + postfixValue)
	myDomain      = regexp.MustCompile(`(?m)^mydomain` + postfixValue)
	// uncommented matches the lines that are not comments.
	uncommented = regexp.MustCompile(`(?m)^[ \t]*[^#\s].*$`)
)

// postfixValue matches the part of a main.cf setting after its name, including continuation lines and any comments
// between them.
const postfixValue = `[ \t]*=.*(?:(?:\n[ \t]*(?:#.*)?)*\n[ \t]+[^#\s].*)*`

// A renaming replaces a host's old name and old FQDN with the new ones. Only whole names are replaced. For example,
// renaming the host acme with the FQDN acme.corp.example does not change the mail domain acme.example.
type renaming struct {
	old     string
	name    string
	oldFQDN string // "" if there is none
	fqdn    string
	// dropsOldFQDN is set if the spec declares an FQDN that replaces oldFQDN, and oldFQDN names a host rather than a
	// whole domain. The host then no longer needs to accept mail for oldFQDN.
	dropsOldFQDN bool
}

// newRenaming returns the renaming from an old host name to a new one. Pass "" as declaredFQDN if the spec declares no
// FQDN. The new FQDN is then derived: renaming db to blog turns db.example.org into blog.example.org. A new name that
// contains a dot is used as the FQDN.
func newRenaming(old, name, oldFQDN, declaredFQDN string) renaming {
	if strings.Contains(old, ".") {
		oldFQDN = cmp.Or(oldFQDN, old)
	}

	r := renaming{old: old, name: name, oldFQDN: oldFQDN, fqdn: cmp.Or(declaredFQDN, oldFQDN)}

	label, domain, _ := strings.Cut(oldFQDN, ".")
	isHostInDomain := strings.EqualFold(label, firstLabel(old)) && !isDomain(oldFQDN)

	r.dropsOldFQDN = declaredFQDN != "" && isHostInDomain

	if declaredFQDN == "" && isHostInDomain {
		r.fqdn = firstLabel(name) + "." + domain
	}

	if declaredFQDN == "" && strings.Contains(name, ".") {
		r.fqdn = name
	}

	return r
}

// isDomain reports whether name is a whole domain, such as acme.example or acme.co.uk, rather than a host in a domain,
// such as mx.acme.example.
func isDomain(name string) bool {
	_, parent, _ := strings.Cut(strings.ToLower(name), ".")
	suffix, _ := publicsuffix.PublicSuffix(parent)

	return parent == suffix && parent != "home.arpa"
}

// forMail adapts a change of host name for use in the mail configuration. An old name with a dot,
// such as mail.example.org, may still receive mail, so the result treats it only as an FQDN, and
// not as a short name that can be dropped. Otherwise the result equals r.
func (r renaming) forMail() renaming {
	if strings.Contains(r.old, ".") {
		r.old = ""
	}

	return r
}

func (r renaming) replace(text string) string {
	return hostToken.ReplaceAllStringFunc(text, func(token string) string {
		switch {
		case strings.EqualFold(token, r.old):
			return r.name
		case strings.EqualFold(token, r.oldFQDN):
			return r.fqdn
		}

		return token
	})
}

// inMailname renames the host in the text of /etc/mailname. An old FQDN that is a whole domain, such as acme.example,
// is not replaced, because it is also the domain in the sender address of the host's mail.
func (r renaming) inMailname(text string) string {
	if isDomain(r.oldFQDN) {
		r.oldFQDN = ""
	}

	return r.forMail().replace(text)
}

// inPostfix returns text, the content of main.cf, with the host renamed in myhostname and
// mydestination. If Postfix would then stop accepting mail for a domain, that domain is appended to
// mydestination.
func (r renaming) inPostfix(text string) string {
	// Localhost names and the old short name are not appended. Neither is the old FQDN, if the spec
	// declares a new one and the old one names a host, such as db.example.org, rather than a whole
	// domain.
	before := destinations(text, r.old)
	mail := r.forMail()

	renamed := mail.inSetting(text, myHostname)

	inList := mail
	if !r.dropsOldFQDN && slices.Contains(destinations(text, r.name), r.fqdn) {
		// mydestination already lists the new FQDN, for example after an interrupted run. Replacing the old FQDN would
		// list the new one twice.
		inList.oldFQDN = ""
	}

	renamed = inList.inSetting(renamed, myDestination)

	accepted := destinations(renamed, r.name)
	lost := ""

	for _, domain := range before {
		isOwnName := strings.EqualFold(domain, mail.old) || (r.dropsOldFQDN && strings.EqualFold(domain, r.oldFQDN))
		if !isOwnName && firstLabel(domain) != "localhost" && !slices.Contains(accepted, domain) {
			lost += ", " + domain
			accepted = append(accepted, domain)
		}
	}

	if lost != "" && !myDestination.MatchString(renamed) {
		renamed = appendLine(renamed, defaultDestinations)
	}

	return myDestination.ReplaceAllStringFunc(renamed, func(setting string) string { return setting + lost })
}

// inSetting renames the host in one setting of main.cf.
func (r renaming) inSetting(text string, setting *regexp.Regexp) string {
	return setting.ReplaceAllStringFunc(text, func(lines string) string {
		return uncommented.ReplaceAllStringFunc(lines, r.replace)
	})
}

// destinations returns the domains for which Postfix accepts mail (mydestination), given the content of main.cf and the
// host name. It expands $myhostname and $mydomain if these two inputs determine their values.
func destinations(text, name string) (domains []string) {
	if text == "" {
		return nil // Postfix is not installed
	}

	hostname := cmp.Or(postfixWords(text, myHostname)...)
	domain := cmp.Or(postfixWords(text, myDomain)...)

	switch {
	case hostname != "":
	case strings.Contains(name, "."):
		hostname = name
	case domain != "":
		hostname = name + "." + domain
	}

	_, parent, _ := strings.Cut(hostname, ".")

	brackets := strings.NewReplacer("{", "", "}", "", "(", "", ")", "")

	variables := strings.NewReplacer(
		"$myhostname", cmp.Or(hostname, "$myhostname"),
		"$mydomain", cmp.Or(domain, parent, "$mydomain"),
	)

	for _, word := range postfixWords(defaultDestinations+"\n"+text, myDestination) {
		domains = append(domains, variables.Replace(brackets.Replace(word)))
	}

	return domains
}

// postfixWords returns the words in the value of a main.cf setting. If the setting occurs more than once, the last
// occurrence is used, as in Postfix.
func postfixWords(text string, setting *regexp.Regexp) []string {
	all := setting.FindAllString(text, -1)
	if all == nil {
		return nil
	}

	lines := uncommented.FindAllString(all[len(all)-1], -1)
	_, value, _ := strings.Cut(strings.Join(lines, " "), "=")

	return hostToken.FindAllString(value, -1)
}
