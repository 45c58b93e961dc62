package tools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// Native returns a runner that translates useradd, usermod, userdel, groupadd and groupdel to pw(8) if the machine is
// FreeBSD. All other commands, and all commands on Linux, run unchanged.
func Native(run command.Runner, files *host.View) command.Runner {
	return command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		account, isTool := accountOf(c.Argv)
		if !isTool || !accounts.UsesPW(files) {
			return run.Run(ctx, c)
		}

		commands, err := translate(files, account, c.Argv)

		for _, next := range commands {
			if err == nil {
				_, err = run.Run(ctx, next)
			}
		}

		return nil, err
	})
}

func pw(verb, name string, options ...string) command.Cmd {
	return command.Cmd{Argv: append([]string{"pw", verb, "-n", name}, options...), Finish: true}
}

// A translation converts one command of the shadow suite, such as useradd, to the equivalent pw commands.
type translation struct {
	Account

	files   *host.View
	options []string
	before  State
	after   State
	users   table
	groups  table
}

func translate(files *host.View, account Account, argv []string) ([]command.Cmd, error) {
	change, err := Predict(files, argv)
	users, usersErr := readTable(files, passwdFile)
	groups, groupsErr := readTable(files, groupFile)

	if err := cmp.Or(err, usersErr, groupsErr); err != nil {
		return nil, err
	}

	t := translation{
		Account: account,
		files:   files,
		options: argv[1 : len(argv)-2],
		before:  change.Before,
		after:   change.After,
		users:   users,
		groups:  groups,
	}

	switch argv[0] {
	case "useradd":
		return t.useradd()
	case "usermod":
		return t.usermod(), nil
	case "userdel":
		return t.userdel()
	case "groupadd":
		return t.groupadd()
	default:
		return t.groupdel()
	}
}

func (t translation) has(option string) bool { return slices.Contains(t.options, option) }

// shared returns the named options, with their values, from the Linux command that is being
// translated to FreeBSD's pw. Use it for options that pw accepts unchanged.
func (t translation) shared(names ...string) (options []string) {
	for _, name := range names {
		if at := slices.Index(t.options, name); at >= 0 {
			options = append(options, t.options[at:at+2]...)
		}
	}

	return options
}

func (t translation) useradd() ([]command.Cmd, error) {
	id, err := t.idOption("-u")
	if err != nil {
		return nil, err
	}

	// Always pass -c, because pw would otherwise set a default comment.
	options := slices.Concat(id, t.shared("-g", "-G", "-s", "-d"), []string{"-c", t.after["comment"]})

	// Pass -m only if the home is missing. Unlike useradd, pw changes the owner and mode of an existing directory.
	switch _, err := t.files.Lstat(t.after[homeKey]); {
	case !t.has("-m"):
	case host.IsMissing(err):
		options = append(options, "-m")
	case err != nil:
		return nil, err
	}

	all := []command.Cmd{pw("useradd", t.Name, options...)}

	// Delete the empty mailbox that pw creates. Keel does not remove a user who owns a file, so the mailbox would
	// prevent pruning or undoing the account.
	if _, err := t.files.Lstat(mailboxes); err == nil {
		all = append(all, command.Cmd{Argv: []string{"find", path.Join(mailboxes, t.Name), "-type", "f", "-empty", "-delete"}})
	}

	return all, nil
}

const mailboxes = "/var/mail"

// usermod translates usermod. It changes the memberships one by one, because pw usermod -G would first remove the user
// from all groups, even from wheel.
func (t translation) usermod() (all []command.Cmd) {
	for _, group := range t.after.members() {
		if t.before[memberPrefix+group] == "" {
			all = append(all, pw("groupmod", group, "-m", t.Name))
		}
	}

	switch options := t.shared("-u", "-g", "-c", "-d", "-s"); {
	case t.before[passwordKey] != t.after[passwordKey]:
		all = append(all, withPassword(pw("usermod", t.Name, options...), t.after[passwordKey]))
	case len(options) > 0:
		all = append(all, pw("usermod", t.Name, options...))
	}

	for _, group := range t.before.members() {
		if t.after[memberPrefix+group] == "" {
			all = append(all, pw("groupmod", group, "-d", t.Name))
		}
	}

	return all
}

// withPassword extends a pw usermod command so that it sets a password hash. The hash is passed on standard input.
func withPassword(c command.Cmd, hash string) command.Cmd {
	if hash == "" {
		c.Argv = append(c.Argv, "-w", "none")
		return c
	}

	c.Argv = append(c.Argv, "-H", "0")
	c.Stdin = []byte(hash + "\n")

	return c
}

func (t translation) userdel() ([]command.Cmd, error) {
	own := t.groups.row(t.Name)
	removesGroup := own != nil && own[2] == t.before[gidKey] && own[3] == ""

	if other := t.otherUserOfGroup(); removesGroup && other != "" {
		return nil, fmt.Errorf("pw would remove group %s, the primary group of user %s: run pw groupmod %[1]s -m %[2]s first",
			t.Name, other)
	}

	// With -V, pw keeps the mailbox and the crontab, as userdel does.
	return []command.Cmd{{Argv: []string{"pw", "-V", "/etc", "userdel", "-n", t.Name}, Finish: true}}, nil
}

func (t translation) groupadd() ([]command.Cmd, error) {
	if t.has("-f") && t.before.Exists() {
		return nil, nil
	}

	id, err := t.idOption("-g")

	return []command.Cmd{pw("groupadd", t.Name, id...)}, err
}

func (t translation) groupdel() ([]command.Cmd, error) {
	if user := t.otherUserOfGroup(); user != "" {
		return nil, fmt.Errorf("group %s is the primary group of user %s: remove that user first", t.Name, user)
	}

	return []command.Cmd{pw("groupdel", t.Name)}, nil
}

// otherUserOfGroup returns the name of another user whose primary group has the account's GID, or "" if there is none.
func (t translation) otherUserOfGroup() string {
	for _, user := range t.users {
		if user[3] == t.before[gidKey] && t.Account != (Account{Kind: User, Name: user[0]}) {
			return user[0]
		}
	}

	return ""
}

// idOption returns the pw arguments that set the UID or GID of a new account, or nil to let pw
// choose. A system account without an explicit ID gets the highest free ID below those of regular
// users, as it would from useradd.
func (t translation) idOption(option string) ([]string, error) {
	// The low numbers are reserved for packages.
	const lowest = 100

	if t.has(option) || !t.has("-r") {
		return t.shared(option), nil
	}

	for id := firstPerson - 1; id >= lowest; id-- {
		hasID := func(row []string) bool { return row[2] == strconv.Itoa(id) }

		if !slices.ContainsFunc(t.users, hasID) && !slices.ContainsFunc(t.groups, hasID) {
			return []string{option, strconv.Itoa(id)}, nil
		}
	}

	return nil, errors.New("system: all numbers for system accounts are in use: declare a uid or gid explicitly")
}
