// Package system contains the readers for the general settings of an appliance: the host name, users and their SSH
// keys, the locale, mail alerts, monitoring and the first-boot settings. Package appliance registers functions such as
// [ReadHostname], [ReadUsers] and [ReadMonitor] as an [observe.Reader]. Package converge also calls helpers such as
// [LocalRecipients] when it plans changes.
package system

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// KernelHostname holds the running host name on Linux.
const KernelHostname = "/proc/sys/kernel/hostname"

// ReadHostname reads instance.hostname from /etc/hostname, which sets the name at boot. On the live system, it also
// reads the kernel's current host name.
func ReadHostname(_ context.Context, insp observe.Inspector) []observe.Reading {
	name, problem := hostname(insp)
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, "instance", "hostname")}
	}

	r := observe.Found(name, insp.DisplayPath("/etc/hostname"), "instance", "hostname")
	if !insp.Live {
		return []observe.Reading{r}
	}

	kernel := insp.ReadFile(KernelHostname)
	if kernel.OK() {
		r = r.WithRunning(conf.FirstWord(kernel.Text), kernel.Source)
	} else if kernel.Failed() {
		r = r.WithRunning(*kernel.Problem, kernel.Source)
	}

	return []observe.Reading{r}
}

// hostname returns the host name in /etc/hostname, which is the first word of the first line that is not a comment. If
// the file is missing or empty, the problem has the kind drift.Unset, which allows apply to write the file.
func hostname(insp observe.Inspector) (string, *drift.Unknown) {
	file := insp.ReadFile("/etc/hostname")
	if file.Absent() {
		file.Problem.Kind = drift.Unset
	}
	if !file.OK() {
		return "", file.Problem
	}

	all := conf.Lines(file.Text)
	if len(all) == 0 {
		return "", &drift.Unknown{Kind: drift.Unset, Reason: file.Source + " file is empty"}
	}

	name := conf.Words(all[0])[0]
	if strings.ContainsFunc(name, unprintable) {
		return "", &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: file.Source + " contains a host name with unprintable characters",
		}
	}

	if strings.Contains(name, "?") {
		return "", observe.Unknownf(drift.Unsupported,
			"%s holds a pattern, %s: systemd fills in a hexadecimal digit for each ? at boot",
			file.Source, name)
	}

	return name, nil
}

func unprintable(r rune) bool {
	return r == unicode.ReplacementChar || !unicode.IsPrint(r)
}

// ReadFQDN reads instance.fqdn, the host's fully qualified name. It tries these sources in order: /etc/hosts, "hostname
// -f" on the live system, and the host name itself if that includes a domain.
func ReadFQDN(ctx context.Context, insp observe.Inspector) []observe.Reading {
	fqdn := func(value any, source string) observe.Reading {
		return observe.Found(value, source, "instance", "fqdn")
	}

	name, problem := hostname(insp)
	if problem != nil {
		problem = observe.Unknownf(problem.Kind, "no hostname to look up: %s", problem.Reason)
		return []observe.Reading{fqdn(*problem, "")}
	}

	hosts := insp.ReadFile(observe.HostsFile)
	if hosts.Failed() {
		// /etc/hosts takes precedence over the other sources, so they cannot stand in for an unreadable file.
		return []observe.Reading{fqdn(*hosts.Problem, "")}
	}

	found := lookup(hosts.Text, name)
	if full := found.fqdn(); full != "" {
		return []observe.Reading{fqdn(full, hosts.Source)}
	}

	result := queryFQDN(ctx, insp)
	reported := conf.FirstWord(result.Text)
	if result.OK() && qualified(reported) {
		return []observe.Reading{fqdn(reported, result.Source)}
	}

	if found.line == 0 && qualified(name) {
		full := fqdn(name, insp.DisplayPath("/etc/hostname"))
		full.Remark = "the host name has a domain"
		return []observe.Reading{full}
	}

	reasons := []string{found.whyUnqualified(hosts, name)}
	if result.OK() {
		reasons = append(reasons, fmt.Sprintf("%s returned %q", result.Source, reported))
	} else {
		reasons = append(reasons, result.Problem.Reason)
	}

	reasons = append(reasons, "the system phase of apply writes it (spec apply --system-only)")
	unset := drift.Unknown{Kind: drift.Unset, Reason: strings.Join(reasons, "; ")}

	return []observe.Reading{fqdn(unset, "")}
}

// queryFQDN runs "hostname -f", unless that could send a DNS query.
func queryFQDN(ctx context.Context, insp observe.Inspector) observe.Content {
	services, problem := nameServices(insp, "hosts")
	onlyFiles := problem == nil && slices.Equal(services, []string{"files"})
	if insp.Live && !onlyFiles {
		problem := observe.Unknownf(drift.Unsupported, "hostname -f not run: according to %s, "+
			"the command could send a DNS query",
			insp.DisplayPath(nsswitch))
		return observe.Content{Source: "hostname -f", Problem: problem}
	}

	result := insp.Query(ctx, "hostname", "-f")
	if result.OK() && len(conf.Words(result.Text)) > 1 { // several words are an error message, not a name
		result.Problem = observe.UnexpectedOutput(result)
	}

	return result
}

// qualified reports whether a name has a domain.
func qualified(name string) bool {
	return strings.Contains(strings.TrimRight(name, "."), ".") && !strings.ContainsFunc(name, unprintable)
}

// hostsMatch is the result of looking up a name in /etc/hosts.
type hostsMatch struct {
	canonical string // the first name on the first line that lists the name
	line      int    // the number of that line, or 0 if no line lists the name
	full      string // the first qualified name in the file whose first label is the name
}

// fqdn returns the canonical name if that name is fully qualified, and "" otherwise. If no line lists the short name,
// fqdn falls back to a qualified name that starts with the short name, such as web.example.org for web.
func (m hostsMatch) fqdn() string {
	switch {
	case m.line == 0:
		return m.full
	case qualified(m.canonical):
		return m.canonical
	}

	return ""
}

// whyUnqualified explains why /etc/hosts gives no fully qualified name for the given host name.
func (m hostsMatch) whyUnqualified(hosts observe.Content, name string) string {
	switch {
	case hosts.Absent():
		return hosts.Problem.Reason
	case m.full != "":
		return fmt.Sprintf("%s has no fully qualified name for %s: line %d resolves it to %s, before %s",
			hosts.Source, name, m.line, m.canonical, m.full)
	}

	return fmt.Sprintf("%s has no fully qualified name for %s", hosts.Source, name)
}

// lookup searches the content of /etc/hosts for a name, as the resolver does. A "#" starts a comment, a line without a
// valid address is ignored, and the first line that lists the name wins.
func lookup(hosts, name string) hostsMatch {
	var found hostsMatch
	number := 0
	for text := range strings.Lines(hosts) {
		number++
		text, _, _ = strings.Cut(text, "#")

		line := conf.Words(text)
		if len(line) < 2 || !isAddress(line[0]) {
			continue
		}

		for _, word := range line[1:] {
			if found.line == 0 && strings.EqualFold(word, name) {
				found.canonical = line[1]
				found.line = number
			}

			label, _, _ := strings.Cut(word, ".")
			if found.full == "" && qualified(word) && strings.EqualFold(label, name) {
				found.full = word
			}
		}
	}

	return found
}

// isAddress reports whether inet_pton would accept s as an IP address. An address with a zone, such as fe80::1%eth0, is
// not accepted.
func isAddress(s string) bool {
	a, err := netip.ParseAddr(s)
	return err == nil && a.Zone() == ""
}
