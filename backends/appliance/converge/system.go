package converge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

func planUser(ctx context.Context, p *plan) error {
	at := document.Path(p.fields[0])
	name := at[1]
	values := params{"name": name}

	// Without parameters, the handler only checks that the account exists and is complete.
	account := p.runHandler(ctx, "user", values, drift.Options{DryRun: true})
	create := !account.Before.InSync()

	keys := ""
	for _, key := range p.spec.Strings(at.Key("authorized_keys")...) {
		if !strings.Contains("\n"+keys, "\n"+key+"\n") {
			keys += key + "\n"
		}
	}

	fields := []struct {
		field string
		param string
		value string
	}{
		{"shell", "shell", p.spec.Text(at.Key("shell")...)},
		{"groups", "groups", strings.Join(p.spec.Strings(at.Key("groups")...), ",")},
		{"authorized_keys", "authorizedKeys", keys},
	}

	var changed []string
	for _, f := range fields {
		declaredForNewUser := create && p.spec.Has(at.Key(f.field)...)
		if p.drifted(at.Key(f.field)...) || declaredForNewUser {
			values[f.param] = f.value
			changed = append(changed, f.field)
		}
	}

	text := "set " + strings.Join(changed, ", ")
	if create {
		text = "create user " + name
	}

	planned := p.ensure(ctx, text, "user", values)
	if planned || !p.drifted(at.Key("authorized_keys")...) {
		return nil
	}

	// The handler treats keys as a set, but the spec also defines their order.
	return withTree(p.Env.Root, func(tree *host.Tree) error {
		home, err := accounts.Home(&tree.View, name)
		p.edit(ctx, path.Join(home, ".ssh/authorized_keys"), func(string) string { return keys })
		return err
	})
}

func planTimezone(ctx context.Context, p *plan) error {
	if !p.drifted() && p.exists("/etc/localtime") {
		return nil
	}

	zone := p.spec.Text("locale", "timezone")
	file := path.Join(system.ZoneInfo, zone)
	_, data, _ := p.host.Files.Load(file, true, 1<<20)

	verifiable := p.host.Live || p.exists(system.ZoneInfo)
	if verifiable && !bytes.HasPrefix(data, []byte("TZif")) {
		return fmt.Errorf("%s is not a time zone: check the name, and that tzdata is installed", file)
	}

	p.write(ctx, "/etc/timezone", zone+"\n", "0644")
	p.link(ctx, "/etc/localtime", file)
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

	p.run("generate "+lang, "locale-gen", "--keep-existing")
	return nil
}

func planAlerts(ctx context.Context, p *plan) error {
	address := p.spec.Text("security", "alerts")
	entry := ""
	if !strings.EqualFold(address, "skip") {
		entry = "root:    " + address
		roundTrips := slices.Equal(conf.ParseAliases(entry)["root"].Recipients, []string{address})
		if !roundTrips || strings.IndexAny(address, "|/:") == 0 {
			return errors.New("the address has characters with a special meaning in /etc/aliases: use a plain address")
		}

		if file := "/etc/cron-apt/config"; p.exists(file) {
			p.edit(ctx, file, func(text string) string {
				text = setVariable(text, "MAILON", "output")
				return setVariable(text, "MAILTO", "root")
			})
		}
	}

	if p.drifted() {
		p.edit(ctx, system.AliasesFile, func(text string) string { return setRootAlias(text, entry) })
		if p.host.Live && p.exists("/usr/bin/newaliases", "/usr/sbin/newaliases") {
			p.run("rebuild the alias database", "newaliases")
		}
	}

	return nil
}

// setRootAlias replaces all entries for root with the given one, which may be empty.
func setRootAlias(text, entry string) string {
	root, found := conf.ParseAliases(text)["root"]
	rest := ""
	if found {
		lines := strings.SplitAfter(text, "\n")
		text = strings.Join(lines[:root.First-1], "")
		rest = setRootAlias(strings.Join(lines[root.Last:], ""), "")
	}

	if entry != "" {
		text = appendLine(text, entry)
	}

	return text + rest
}

// planReadOnly makes a MariaDB replica read-only. It follows the observed role and never
// makes a running server writable, because that may be a fenced former primary.
func planReadOnly(ctx context.Context, p *plan) error {
	const (
		dropIn = "/etc/mysql/mariadb.conf.d/99-keel-read-only.cnf"
		marker = "# written by keel"
	)

	finding, observed := p.report.At(p.fields[0])
	if !observed {
		return nil // the database section reports why
	}

	replica := finding.Declared == true
	switch {
	case replica && p.drifted():
		p.claim(dropIn, marker)
		p.write(ctx, dropIn, marker+" because this server is a replica\n[mysqld]\nread_only = ON\n", "0644")
		p.run("reject writes on the replica", "mariadb", "--execute", "SET GLOBAL read_only = ON")
	case p.drifted():
		return errors.New("not corrected: " + finding.Hint)
	case !replica && !p.foreign(dropIn, marker):
		p.remove(ctx, dropIn)
	}

	return nil
}
