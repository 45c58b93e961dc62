package converge

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

var (
	hostToken = regexp.MustCompile(`[\w.${}-]+`)
	// These match settings of Postfix, with their continuation lines.
	myHostname    = regexp.MustCompile(`(?m)^myhostname[ \t]*=(.*(?:\n[ \t].*)*)`)
	myDestination = regexp.MustCompile(`(?m)^mydestination[ \t]*=(.*(?:\n[ \t].*)*)`)
	myDomain      = regexp.MustCompile(`(?m)^mydomain[ \t]*=`)
)

// A renaming replaces the exact old name and the exact old FQDN of a host. Other names that begin
// with the old one, such as a mail domain, are not the host's.
type renaming struct {
	old     string
	name    string
	oldFQDN string // "" if there is none
	fqdn    string
	// givenUp is set if the spec replaces oldFQDN, so that the host need not accept mail for it.
	givenUp bool
}

// newRenaming derives the new FQDN from the old one, unless it is declared.
func newRenaming(old, name, oldFQDN, declaredFQDN string) renaming {
	r := renaming{old: old, name: name, oldFQDN: oldFQDN, fqdn: cmp.Or(declaredFQDN, oldFQDN)}

	label, domain, _ := strings.Cut(oldFQDN, ".")
	isHostInDomain := strings.EqualFold(label, firstLabel(old)) && strings.Contains(domain, ".")

	r.givenUp = declaredFQDN != "" && isHostInDomain

	if declaredFQDN == "" && isHostInDomain {
		r.fqdn = firstLabel(name) + "." + domain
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
	if strings.Count(r.oldFQDN, ".") < 2 {
		r.oldFQDN = ""
	}

	return r.replace(text)
}

// inPostfix renames the host in main.cf. Domains that it accepts mail for are added back, unless the
// spec has given them up.
func (r renaming) inPostfix(text string) string {
	renamed := myHostname.ReplaceAllStringFunc(text, r.replace)

	inList := r
	if !r.givenUp && slices.Contains(destinations(text), r.fqdn) {
		inList.oldFQDN = "" // it has both already, as after an interrupted run
	}

	renamed = myDestination.ReplaceAllStringFunc(renamed, inList.replace)

	accepted := destinations(renamed)
	lost := ""

	for _, domain := range destinations(text) {
		isOwnName := strings.EqualFold(domain, r.old) || (r.givenUp && strings.EqualFold(domain, r.oldFQDN))
		if !isOwnName && !slices.Contains(accepted, domain) {
			lost += ", " + domain
		}
	}

	return myDestination.ReplaceAllStringFunc(renamed, func(setting string) string { return setting + lost })
}

// destinations returns the words of mydestination, with $myhostname and $mydomain expanded.
func destinations(text string) (domains []string) {
	value := func(setting *regexp.Regexp) []string {
		all := setting.FindAllStringSubmatch(text, -1)
		if all == nil {
			return nil
		}

		return hostToken.FindAllString(all[len(all)-1][1], -1) // the last one counts
	}

	hostname := cmp.Or(value(myHostname)...)
	_, domain, _ := strings.Cut(hostname, ".")

	for _, word := range value(myDestination) {
		variable := strings.NewReplacer("{", "", "}", "").Replace(word)

		switch {
		case variable == "$myhostname" && hostname != "":
			word = hostname
		case variable == "$mydomain" && domain != "" && !myDomain.MatchString(text):
			word = domain
		}

		domains = append(domains, word)
	}

	return domains
}
