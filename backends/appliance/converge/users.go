package converge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// readAccess reads the host's accounts and the settings that determine who can log in.
func readAccess(insp observe.Inspector) (access.LoginPolicy, error) {
	return access.Read(access.Source{Files: insp.Files, KeyFiles: keyFiles{insp}, Now: insp.Now()})
}

// keyFiles reads authorized_keys files for the check that an administrator can still log in after a change. Like sshd,
// it accepts files that are not valid text.
type keyFiles struct{ host observe.Inspector }

func (k keyFiles) Read(name string, limit int64) ([]byte, error) {
	text, err := k.host.ReadExact(name, limit)
	// During an undo, Staged is keyed by the paths in the undo records, in which symlinks are already resolved.
	if staged, ok := k.host.Staged[k.host.ResolveLinks(name)]; ok {
		text = staged
	}

	return []byte(text), err
}

// usersInSafeOrder returns the declared users, sorted so that those who will have the most access come first. If the
// spec replaces one administrator with another, the new one is thus set up before the old one loses access.
func usersInSafeOrder(insp observe.Inspector) []string {
	names := insp.Spec.Keys("users")
	if len(names) < 2 {
		return names
	}

	insp, release, err := insp.Open()
	if err != nil {
		return names // the tasks will hit the same error and report it
	}
	defer release()

	machine, _ := readAccess(insp)
	level := func(name string) access.Level { return machine.Level(declaredAccount(insp.Spec, machine, name)) }

	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(level(b), level(a)) })
	return names
}

// declaredAccount returns the named account as it will be after the spec is applied.
func declaredAccount(spec *apispec.Spec, machine access.LoginPolicy, name string) access.Account {
	at := document.Path{"users", name}

	account, exists := machine.Accounts[name]
	if !exists {
		account = access.Account{Name: name, UID: -1, Primary: name}
	}

	account.Shell = cmp.Or(spec.Text(at.Key("shell")...), account.Shell)

	if spec.Has(at.Key("groups")...) {
		account.Groups = spec.Strings(at.Key("groups")...)
	}
	if spec.Has(at.Key("authorized_keys")...) {
		account.Keys = spec.Strings(at.Key("authorized_keys")...)
	}

	return account
}

// toleratedForUser reports whether a user's task may proceed although the finding's field could not be read. That
// applies in two cases: Keel cannot tell which keys sshd effectively accepts, or the user is missing from /etc/passwd
// and may exist in a directory service such as LDAP.
func toleratedForUser(f drift.Finding) bool {
	return isKeys(f) || f.Kind == drift.Unsupported
}

func isKeys(f drift.Finding) bool { return f.Path[len(f.Path)-1] == "authorized_keys" }

// A userPlan collects the steps for one user.
type userPlan struct {
	*plan
	at     document.Path
	name   string
	home   string
	create bool
}

func planUser(ctx context.Context, p *plan) error {
	u := userPlan{plan: p, at: document.Path(p.fields[0]), name: p.fields[0][1]}

	// Given only a name, the user handler just checks that the account exists and was completely created.
	u.create = !p.checkHandler(ctx, "user", params{"name": u.name}).Before.InSync()
	if !u.create && !p.drifted() {
		return nil
	}

	err := withTree(p.Env.Root, func(tree *host.Tree) (err error) {
		u.home, err = accounts.Home(&tree.View, u.name)
		return err
	})
	if err != nil {
		return err
	}

	machine, err := readAccess(p.host)
	if err != nil {
		return fmt.Errorf("cannot tell who can log in: %w", err)
	}

	for name, planned := range p.stagedAccounts {
		machine.Accounts[name] = planned
	}

	if err := u.planAccount(ctx, machine); err != nil {
		return err
	}

	if err := u.planKeys(ctx); err != nil || len(p.changes) == 0 {
		return err
	}

	after := declaredAccount(p.spec, machine, u.name)
	p.checkAccess(machine.CheckChange(after))
	p.onDryRun = append(p.onDryRun, func() { p.stagedAccounts[u.name] = after })

	return nil
}

// needs reports whether a field of the user, such as "shell", must be set: the spec declares the field, and either the
// user is new or the field is not in sync.
func (u userPlan) needs(field string) bool {
	differs := u.create || u.drifted(u.at.Key(field)...)
	return differs && u.spec.Has(u.at.Key(field)...)
}

// planAccount creates the user, or sets the shell and the groups.
func (u userPlan) planAccount(ctx context.Context, machine access.LoginPolicy) error {
	values := params{"name": u.name}

	var changes []string
	if u.needs("shell") {
		values["shell"] = u.spec.Text(u.at.Key("shell")...)
		changes = append(changes, "shell")
	}

	if u.needs("groups") {
		values["groups"] = strings.Join(u.spec.Strings(u.at.Key("groups")...), ",")
		changes = append(changes, "groups")
	}

	if !u.needsHandler(ctx, "user", values) {
		return nil
	}

	text := "set " + strings.Join(changes, ", ")

	if u.create {
		text = "create user " + u.name

		u.fail(u.checkNotInDirectory(ctx))
	}

	commands, err := u.commands(ctx, values)
	if err != nil {
		return err
	}

	step := action(fmt.Sprintf("%s (%s)", text, strings.Join(commands, "; ")), func(ctx context.Context) error {
		_, err := u.applyHandler(ctx, "user", values)
		return err
	})

	u.requireTools("useradd and usermod")
	u.changes = append(u.changes, step)

	wouldBeLockedOut := u.create && u.needs("authorized_keys") && machine.RejectsLocked()
	if wouldBeLockedOut && u.host.Live {
		unlock := u.command(
			"allow logins with a key, since UsePAM is off",
			defaultTimeout,
			"usermod",
			"-p",
			"*",
			"--",
			u.name,
		)

		u.changes = append(u.changes, unlock)
	}

	return nil
}

// checkNotInDirectory returns an error if the user exists in a directory service such as LDAP. Creating a local account
// with the same name would hide that user.
func (u userPlan) checkNotInDirectory(ctx context.Context) error {
	const notFound = 2

	if !u.host.Live || u.report.Count(drift.Unreadable) == 0 {
		return nil
	}

	found, err := u.host.Succeeds(ctx, notFound, "getent", "passwd", "--", u.name)
	if found {
		return fmt.Errorf("%s is not a local account: manage the user in your directory service, such as LDAP, "+
			"and remove the user from the spec", u.name)
	}

	return err
}

// commands returns the command lines that the user handler would run for the given parameters. They appear in the
// step's description.
func (u userPlan) commands(ctx context.Context, values params) (lines []string, err error) {
	h, err := u.Env.Handlers.Lookup("user")
	if err != nil {
		return nil, err
	}

	previewer, ok := h.(handler.Previewer)
	if !ok {
		return nil, errors.New("the user handler of this binary does not list its commands")
	}

	err = withTree(u.Env.Root, func(tree *host.Tree) error {
		request := handler.Request{Params: values, Files: &tree.View, Query: command.NewReadOnly(u.Env.Run)}

		preview, err := previewer.Preview(ctx, request)
		for _, argv := range preview.Commands {
			lines = append(lines, command.Cmd{Argv: argv}.String())
		}

		return err
	})

	return lines, err
}

// planKeys makes authorized_keys contain exactly the declared keys, in the declared order, and preserves the file's
// comments. sshd also reads authorized_keys2, so that file is removed if it contains keys.
func (u userPlan) planKeys(ctx context.Context) error {
	if !u.needs("authorized_keys") {
		return nil
	}

	file := path.Join(u.home, ".ssh/authorized_keys")
	current, _ := u.read(file)
	// Ignore the error, because the user handler removes an authorized_keys2 that cannot be read.
	second, _ := u.host.ReadExact(file+"2", maxFile)

	keys, err := u.declaredKeys(current + "\n" + second)
	if err != nil {
		return err
	}

	lines := ""
	for _, key := range keys {
		lines += key.Line + "\n"
	}

	merged, _ := accounts.MergeKeys(current, keys)
	values := params{"name": u.name, "authorizedKeys": lines}

	if u.ensure(ctx, "write "+file+" (mode 0600)", "user", values) {
		u.showText(file, merged)

		if _, others := accounts.MergeKeys(second, nil); len(others) > 0 {
			u.changes[len(u.changes)-1].Text += ", and remove " + file + "2"
			u.showText(file+"2", "")
		}
	}

	if ordered := orderKeys(merged, keys); ordered != merged {
		u.write(ctx, file, ordered, "0600")
	}

	return nil
}

// declaredKeys returns the user's SSH keys from the spec, without duplicates. In a spec that keel
// inspect has generated, key options such as command="..." are redacted. declaredKeys takes such
// keys from current, the text of the user's authorized_keys files.
func (u userPlan) declaredKeys(current string) (keys []accounts.Key, err error) {
	for i, line := range u.spec.Strings(u.at.Key("authorized_keys")...) {
		key, _ := accounts.ParseKey(line) // the handler rejects an invalid one

		if apispec.KeyIsWithheld(line) {
			key, err = findWithheld(key, current)
			if err != nil {
				return nil, fmt.Errorf("authorized_keys[%d]: %w", i, err)
			}
		}

		isRepeated := func(other accounts.Key) bool { return other.Line == key.Line }
		if !slices.ContainsFunc(keys, isRepeated) {
			keys = append(keys, key)
		}
	}

	return keys, nil
}

func findWithheld(want accounts.Key, text string) (accounts.Key, error) {
	for line := range strings.Lines(text) {
		key, ok := accounts.ParseKey(line)
		if ok && key.Blob == want.Blob && apispec.WithholdKey(key.Options) == apispec.WithholdKey(want.Options) {
			return key, nil
		}
	}

	return want, errors.New("an SSH key in the spec has a \"(withheld …)\" option, " +
		"and the host no longer has the real value: write the real value into the spec")
}

// orderKeys returns the text of an authorized_keys file with its keys sorted into the order of the given list. Comments
// directly above a key move with that key.
func orderKeys(text string, want []accounts.Key) string {
	blocks := make([]string, len(want))
	comments := ""
	sorted := true
	last := 0

	for line := range strings.Lines(text) {
		key, _ := accounts.ParseKey(line)

		i := accounts.IndexOfKey(want, key)
		if accounts.IsComment(line) || i < 0 {
			comments += line
			continue
		}

		sorted = sorted && i >= last
		last = i
		blocks[i] += comments + strings.TrimSuffix(line, "\n") + "\n"
		comments = ""
	}

	if sorted {
		return text
	}

	return strings.Join(blocks, "") + comments
}
