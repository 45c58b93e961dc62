// Package system reads the host name, users, locale, mail aliases and monitoring of a host.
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

// ReadHostname reads the name that the host gets at boot.
func ReadHostname(_ context.Context, h observe.Inspector) []observe.Reading {
	name, problem := hostname(h)
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, "instance", "hostname")}
	}

	r := observe.Found(name, h.DisplayPath("/etc/hostname"), "instance", "hostname")
	if !h.Live {
		return []observe.Reading{r}
	}

	kernel := h.ReadFile(KernelHostname)
	if kernel.OK() {
		r = r.WithRunning(conf.FirstWord(kernel.Text), kernel.Source)
	} else if kernel.Failed() {
		r = r.WithRunning(*kernel.Problem, kernel.Source)
	}

	return []observe.Reading{r}
}

// hostname returns the first word of the first line that is not a comment.
func hostname(h observe.Inspector) (string, *drift.Unknown) {
	file := h.ReadFile("/etc/hostname")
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

// ReadFQDN reads the host's fully qualified name. The first source that has one wins:
// /etc/hosts, on a running system "hostname -f", then a host name with a domain.
func ReadFQDN(ctx context.Context, h observe.Inspector) []observe.Reading {
	fqdn := func(value any, source string) observe.Reading {
		return observe.Found(value, source, "instance", "fqdn")
	}

	name, problem := hostname(h)
	if problem != nil {
		problem = observe.Unknownf(problem.Kind, "no hostname to look up: %s", problem.Reason)
		return []observe.Reading{fqdn(*problem, "")}
	}

	hosts := h.ReadFile(observe.HostsFile)
	if hosts.Failed() {
		return []observe.Reading{fqdn(*hosts.Problem, "")} // the file would take precedence
	}

	found := lookup(hosts.Text, name)
	if full := found.fqdn(); full != "" {
		return []observe.Reading{fqdn(full, hosts.Source)}
	}

	result := queryFQDN(ctx, h)
	reported := conf.FirstWord(result.Text)
	if result.OK() && qualified(reported) {
		return []observe.Reading{fqdn(reported, result.Source)}
	}

	if found.line == 0 && qualified(name) {
		full := fqdn(name, h.DisplayPath("/etc/hostname"))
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
func queryFQDN(ctx context.Context, h observe.Inspector) observe.Content {
	services, problem := nameServices(h, "hosts")
	onlyFiles := problem == nil && slices.Equal(services, []string{"files"})
	if h.Live && !onlyFiles {
		problem := observe.Unknownf(drift.Unsupported, "hostname -f not run: according to %s it could query DNS",
			h.DisplayPath(nsswitch))
		return observe.Content{Source: "hostname -f", Problem: problem}
	}

	result := h.Query(ctx, "hostname", "-f")
	if result.OK() && len(conf.Words(result.Text)) > 1 { // an error message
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
	canonical string // first name on the first line with the name
	line      int    // number of that line; 0: none
	full      string // first name in the file with a domain whose first label is the name
}

// fqdn returns the canonical name if it is fully qualified. If no line has the short
// name, it falls back to a qualified name with that first label.
func (e hostsMatch) fqdn() string {
	switch {
	case e.line == 0:
		return e.full
	case qualified(e.canonical):
		return e.canonical
	}

	return ""
}

// whyUnqualified explains why the lookup of name in hosts gave no fully qualified name.
func (e hostsMatch) whyUnqualified(hosts observe.Content, name string) string {
	switch {
	case hosts.Absent():
		return hosts.Problem.Reason
	case e.full != "":
		return fmt.Sprintf("%s has no fully qualified name for %s: line %d resolves it to %s, before %s",
			hosts.Source, name, e.line, e.canonical, e.full)
	}

	return fmt.Sprintf("%s has no fully qualified name for %s", hosts.Source, name)
}

// lookup reads /etc/hosts like a resolver: "#" starts a comment, a line without an
// address is ignored, and the first line with the name wins.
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

// isAddress reports whether inet_pton accepts an address, which excludes zones.
func isAddress(s string) bool {
	a, err := netip.ParseAddr(s)
	return err == nil && a.Zone() == ""
}
