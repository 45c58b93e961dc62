package converge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

const (
	hostnameFile = "/etc/hostname"
	postfixConf  = "/etc/postfix/main.cf"
)

var (
	hostToken = regexp.MustCompile(`[\w.$-]+`)
	// postfixNames matches the settings that name this host, with their continuation lines.
	postfixNames = regexp.MustCompile(`(?m)^(?:myhostname|mydestination)[ \t]*=.*(?:\n[ \t].*)*`)
)

func (p *plan) declaredName(key string) string {
	return strings.TrimRight(strings.TrimSpace(p.spec.Text("instance", key)), ".")
}

func (p *plan) configuredHostname() string {
	text, _ := p.read(hostnameFile)
	return conf.FirstWord(strings.Join(conf.Lines(text), "\n"))
}

func planHostname(ctx context.Context, p *plan) error {
	name := p.declaredName("hostname")
	old := p.configuredHostname()
	if !strings.EqualFold(strings.TrimRight(old, "."), name) {
		if old != "" && firstLabel(old) != "localhost" {
			rename := func(text string) string { return renameHost(text, old, name) }
			p.edit(ctx, observe.HostsFile, func(text string) string { return renameInHosts(text, old, name) })
			p.edit(ctx, "/etc/mailname", rename)

			p.edit(ctx, postfixConf, func(text string) string {
				return postfixNames.ReplaceAllStringFunc(text, rename)
			})
		}

		// Last, so that an interrupted run still finds the old name.
		p.write(ctx, hostnameFile, name+"\n", "0644")
	}

	if p.host.Live && p.drifted() {
		p.run("set the kernel host name", "hostname", name)
	}
	if p.host.Booted() && p.exists(postfixConf) && p.exists("/usr/sbin/postfix") {
		p.reloads = append(p.reloads, p.systemctl("try-reload-or-restart", "postfix.service"))
	}

	return nil
}

func firstLabel(name string) string {
	label, _, _ := strings.Cut(name, ".")
	return label
}

// renameHost replaces old where it is a whole name or the first label of one.
func renameHost(text, old, name string) string {
	return hostToken.ReplaceAllStringFunc(text, func(token string) string {
		switch {
		case strings.EqualFold(token, old):
			return name
		case strings.EqualFold(firstLabel(token), old):
			return firstLabel(name) + token[len(old):]
		}

		return token
	})
}

// hostsEntry splits a line of /etc/hosts. It returns no names for an invalid line.
func hostsEntry(line string) (address string, names []string) {
	line, _, _ = strings.Cut(line, "#")
	if words := conf.Words(line); len(words) > 1 && net.ParseIP(words[0]) != nil {
		return words[0], words[1:]
	}

	return "", nil
}

// listsHost returns a predicate for the lines of /etc/hosts that resolve a name.
func listsHost(name string) func(string) bool {
	return func(line string) bool {
		_, names := hostsEntry(line)
		return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
	}
}

// renameInHosts renames this host's entries. If the new name already resolves, lines with
// the old one may belong to another host and are kept.
func renameInHosts(text, old, name string) string {
	lines := strings.SplitAfter(text, "\n")
	if slices.ContainsFunc(lines, listsHost(name)) {
		return text
	}

	for i, line := range lines {
		if address, _ := hostsEntry(line); listsHost(old)(line) {
			indent, names, _ := strings.Cut(line, address)
			lines[i] = indent + address + renameHost(names, old, name)
		}
	}

	return strings.Join(lines, "")
}

func planFQDN(ctx context.Context, p *plan) error {
	if !p.drifted() {
		return nil
	}

	fqdn := p.declaredName("fqdn")
	short := cmp.Or(p.declaredName("hostname"), p.configuredHostname())
	switch {
	case short == "" || short == "localhost":
		return errors.New("the host has no name of its own: declare instance.hostname")
	case !strings.Contains(fqdn, "."):
		return fmt.Errorf("%s has no domain: declare a name such as %[1]s.example.org", fqdn)
	}

	address := cmp.Or(p.spec.StaticAddress("ipv6"), "127.0.1.1")
	p.edit(ctx, observe.HostsFile, func(text string) string { return setFQDN(text, address, fqdn, short) })

	return nil
}

// setFQDN makes fqdn the canonical name on the first line that resolves short. Other lines,
// and other aliases on that line, are preserved.
func setFQDN(text, address, fqdn, short string) string {
	want := slices.Compact([]string{fqdn, short})
	lines := strings.SplitAfter(text, "\n")
	newLine := address + " " + strings.Join(want, " ")

	i := slices.IndexFunc(lines, listsHost(short))
	if i < 0 {
		return appendLine(text, newLine)
	}
	if listsHost("localhost")(lines[i]) { // localhost must stay canonical there
		return strings.Join(slices.Insert(lines, i, newLine+"\n"), "")
	}

	current, names := hostsEntry(lines[i])
	if len(names) > 1 || !net.ParseIP(current).IsLoopback() {
		address = current
	}

	for j, name := range names {
		formerFQDN := j == 0 && strings.Contains(name, ".")
		if !formerFQDN && !strings.EqualFold(name, short) && !strings.EqualFold(name, fqdn) {
			want = append(want, name)
		}
	}

	if _, comment, ok := strings.Cut(lines[i], "#"); ok {
		want = append(want, "#"+strings.TrimSuffix(comment, "\n"))
	}

	lines[i] = address + " " + strings.Join(want, " ") + "\n"
	return strings.Join(lines, "")
}
