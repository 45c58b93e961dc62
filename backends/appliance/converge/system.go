package converge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe/system"
)

func planTimezone(ctx context.Context, p *plan) error {
	// An offline root may be a partial copy with neither zoneinfo files nor /etc/localtime. keel diff then accepts
	// /etc/timezone alone. An apply still creates the symlink, but in a step that is marked as internal below, so that
	// keel diff does not report it as pending.
	verifiable := p.host.Live || p.exists(system.ZoneInfo)
	isComplete := verifiable || p.exists("/etc/localtime")

	if !p.drifted() && isComplete {
		return nil
	}

	zone := p.spec.Text("locale", "timezone")
	file := path.Join(system.ZoneInfo, zone)
	_, data, _ := p.host.Files.Load(file, true, 1<<20)

	if verifiable && !bytes.HasPrefix(data, []byte("TZif")) {
		return fmt.Errorf("%s is not a time zone: check the name, and that tzdata is installed", file)
	}

	p.write(ctx, "/etc/timezone", zone+"\n", "0644")
	p.link(ctx, "/etc/localtime", file)

	for i := range p.changes {
		p.changes[i].Internal = !p.drifted()
	}

	return nil
}

func planLang(ctx context.Context, p *plan) error {
	lang := p.spec.Text("locale", "lang")
	if p.host.Live {
		p.fail(generateLocale(ctx, p, lang))
	}

	file := "/etc/default/locale"
	if !p.exists(file) && p.exists("/etc/locale.conf") {
		file = "/etc/locale.conf"
	}
	if p.drifted() {
		p.edit(ctx, file, func(text string) string { return setVariable(text, "LANG", lang) })
	}

	return nil
}

func generateLocale(ctx context.Context, p *plan, lang string) error {
	field := p.spec.Field([]string{"locale", "lang"})
	matches := func(line string) bool {
		return field.Comparable(conf.FirstWord(line)) == field.Comparable(lang)
	}

	if slices.ContainsFunc([]string{"C", "POSIX", "C.UTF-8"}, matches) {
		return nil
	}

	available := p.host.Query(ctx, "locale", "-a")
	if !available.OK() {
		return errors.New(available.Problem.Reason)
	}
	if slices.ContainsFunc(conf.Lines(available.Text), matches) {
		return nil
	}

	const list = "/usr/share/i18n/SUPPORTED"
	text, _ := p.read(list)
	supported := conf.Lines(text)

	i := slices.IndexFunc(supported, matches)
	if i < 0 {
		return fmt.Errorf("%s is not listed in %s: check the name, and that the locales package is installed",
			lang, list)
	}

	p.edit(ctx, "/etc/locale.gen", func(text string) string {
		if slices.ContainsFunc(conf.Lines(text), matches) {
			return text
		}
		return appendLine(text, supported[i])
	})

	generate := p.command("generate "+lang, defaultTimeout, "locale-gen", "--keep-existing")
	p.changes = append(p.changes, p.saving(generate, "/usr/lib/locale/locale-archive"))

	return nil
}

func planAlerts(ctx context.Context, p *plan) error {
	if !p.drifted() {
		return nil
	}

	address := p.spec.Text("security", "alerts")
	if strings.EqualFold(address, "skip") {
		address = ""
	} else if err := checkAlertAddress(ctx, p, address); err != nil {
		return err
	}

	if file := "/etc/cron-apt/config"; address != "" && p.exists(file) {
		p.edit(ctx, file, func(text string) string {
			text = setVariable(text, "MAILON", "output")
			return setVariable(text, "MAILTO", "root")
		})
	}

	p.edit(ctx, system.AliasesFile, func(text string) string { return setRootAlias(text, address) })

	if p.host.Live && p.exists("/usr/bin/newaliases", "/usr/sbin/newaliases") {
		rebuild := p.command("rebuild the alias database", defaultTimeout, "newaliases")
		p.changes = append(p.changes, p.undoneLastBy(rebuild, "newaliases"))
	}

	return nil
}

// checkAlertAddress returns an error if root's mail could not be forwarded to the given address. That happens if the
// address cannot be written in /etc/aliases, or if the host would not deliver to it.
func checkAlertAddress(ctx context.Context, p *plan, address string) error {
	roundTrips := slices.Equal(conf.ParseAliases("root: " + address)["root"].Recipients, []string{address})
	if !roundTrips || strings.IndexAny(address, "|/:") == 0 {
		return errors.New("the address has characters with a special meaning in /etc/aliases: use a plain address")
	}

	reason, problem := system.Undeliverable(ctx, p.host, address)
	switch {
	case problem != nil:
		return errors.New(problem.Reason)
	case reason != "":
		return fmt.Errorf("mail to %s would not arrive: %s", address, reason)
	}

	return nil
}

// setRootAlias returns the text of /etc/aliases with the given address as root's only remote recipient. An empty
// address removes all remote recipients. Local recipients are preserved.
func setRootAlias(text, address string) string {
	recipients := system.LocalRecipients(conf.ParseAliases(text))
	for i, name := range recipients {
		if strings.ContainsAny(name, " \t,#") {
			recipients[i] = `"` + name + `"`
		}
	}

	if address != "" && !slices.Contains(recipients, address) {
		recipients = append(recipients, address)
	}

	if len(recipients) == 0 {
		return replaceRootAlias(text, "")
	}

	return replaceRootAlias(text, "root:    "+strings.Join(recipients, ", "))
}

// replaceRootAlias returns the text of /etc/aliases with all entries for root replaced by the given entry. An empty
// entry only removes them. Comment lines inside the old entries are preserved.
func replaceRootAlias(text, entry string) string {
	root, found := conf.ParseAliases(text)["root"]
	rest := ""

	if found {
		lines := strings.SplitAfter(text, "\n")
		text = strings.Join(lines[:root.First-1], "")
		rest = replaceRootAlias(strings.Join(lines[root.Last:], ""), "")

		for _, line := range lines[root.First:root.Last] {
			if strings.HasPrefix(strings.TrimSpace(line), "#") {
				text += line
			}
		}
	}

	if entry != "" {
		text = appendLine(text, entry)
	}

	return text + rest
}
