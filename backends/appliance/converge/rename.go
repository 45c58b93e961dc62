package converge

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"
)

// defaultDestinations is mydestination if main.cf does not set it.
const defaultDestinations = "mydestination = $myhostname, localhost.$mydomain, localhost"

var (
	hostToken     = regexp.MustCompile(`[\w.${}()-]+`)
	myHostname    = regexp.MustCompile(`(?m)^myhostname` + postfixValue)
	myDestination = regexp.MustCompile(`(?m)^mydestination` + postfixValue)
	myDomain      = regexp.MustCompile(`(?m)^mydomain` + postfixValue)
	// uncommented matches the lines that are not comments.
	uncommented = regexp.MustCompile(`(?m)^[ \t]*[^#\s].*$`)
)

// postfixValue matches the rest of a setting with its continuation lines, between which there may be comments.
const postfixValue = `[ \t]*=.*(?:(?:\n[ \t]*(?:#.*)?)*\n[ \t]+[^#\s].*)*`

// A renaming replaces the exact old name and the exact old FQDN of a host. Other names that begin
// with the old one, such as a mail domain, are not the host's.
type renaming struct {
	old     string
	name    string
	oldFQDN string // "" if there is none
	fqdn    string
	// dropsOldFQDN is set if the spec replaces oldFQDN, so that the host need not accept mail for it.
	dropsOldFQDN bool
}

// newRenaming derives the new FQDN from the old one, unless it is declared.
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

// isDomain reports whether a name such as acme.example or acme.co.uk has no label for a host.
func isDomain(name string) bool {
	_, parent, _ := strings.Cut(strings.ToLower(name), ".")
	suffix, _ := publicsuffix.PublicSuffix(parent)

	return parent == suffix && parent != "home.arpa"
}

// forMail treats an old name with dots as an FQDN only, because mail from elsewhere may be addressed to it.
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

// inMailname keeps an FQDN such as acme.example, which is also the domain of the host's senders.
func (r renaming) inMailname(text string) string {
	if isDomain(r.oldFQDN) {
		r.oldFQDN = ""
	}

	return r.forMail().replace(text)
}

// inPostfix renames the host in main.cf. Domains that it accepts mail for are added back, unless the
// spec has given them up.
func (r renaming) inPostfix(text string) string {
	before := destinations(text, r.old)
	mail := r.forMail()

	renamed := mail.inSetting(text, myHostname)

	inList := mail
	if !r.dropsOldFQDN && slices.Contains(destinations(text, r.name), r.fqdn) {
		inList.oldFQDN = "" // it has both already, as after an interrupted run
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

// destinations returns the words of mydestination on the host of that name, with $myhostname and
// $mydomain expanded as far as main.cf tells them.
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

// postfixWords returns the value of a setting. Its last occurrence counts.
func postfixWords(text string, setting *regexp.Regexp) []string {
	all := setting.FindAllString(text, -1)
	if all == nil {
		return nil
	}

	lines := uncommented.FindAllString(all[len(all)-1], -1)
	_, value, _ := strings.Cut(strings.Join(lines, " "), "=")

	return hostToken.FindAllString(value, -1)
}
