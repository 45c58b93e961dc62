package tools

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// unknownID is the placeholder in a prediction for a UID or GID that the tool will choose.
const unknownID = "59999"

// usermodKeys maps options of useradd and usermod to the name of the account field that each sets, such as "-s" to
// "shell".
func usermodKeys() map[string]string {
	return map[string]string{"-u": uidKey, "-g": gidKey, "-c": "comment", "-d": homeKey, "-s": "shell"}
}

// accountOf returns the account that a command changes, if it has the form TOOL OPTION... -- NAME.
func accountOf(argv []string) (a Account, ok bool) {
	if len(argv) < 3 || argv[len(argv)-2] != "--" {
		return a, false
	}

	switch name := argv[len(argv)-1]; argv[0] {
	case "useradd", "usermod", "userdel":
		return Account{Kind: User, Name: name}, true
	case "groupadd", "groupdel":
		return Account{Kind: Group, Name: name}, true
	}

	return a, false
}

// Predict returns the change that a command such as useradd would make to an account. It returns nil for any command
// other than useradd, usermod, userdel, groupadd and groupdel.
func Predict(files accounts.Files, argv []string) (*host.AccountState, error) {
	a, ok := accountOf(argv)
	if !ok {
		return nil, nil
	}

	before, err := a.Read(files)
	if err != nil {
		return nil, err
	}

	after := maps.Clone(before)

	switch {
	case strings.HasSuffix(argv[0], "del"):
		clear(after)
	case before.Exists():
	case argv[0] == "useradd":
		after[uidKey] = unknownID
		after[gidKey] = unknownID
		after[ownGroupKey] = cmp.Or(before[ownGroupKey], unknownID)
		after[homeKey] = path.Join("/home", a.Name)
		after[passwordKey] = lockOf(files)
	case argv[0] == "groupadd":
		after[gidKey] = unknownID
	}

	if after.Exists() {
		err = after.applyOptions(files, argv[1:len(argv)-2])
	}

	return &host.AccountState{Kind: a.Kind, Name: a.Name, Before: before, After: after, Predicted: true}, err
}

// lockOf returns the prefix that Keel puts before a password hash to disable the password: "*" on
// FreeBSD, and otherwise "!".
func lockOf(files accounts.Files) string {
	// Do not use the prefix of pw lock on FreeBSD: that would also disable the user's SSH keys.
	if accounts.UsesPW(files) {
		return "*"
	}

	return "!"
}

func (s State) applyOptions(files accounts.Files, options []string) error {
	keys := usermodKeys()
	keys["-p"] = passwordKey
	keys["-e"] = "expiry"

	for i := 0; i < len(options); i++ {
		option := options[i]

		switch {
		case option == "-L":
			s[passwordKey] = lockOf(files) + strings.TrimPrefix(s[passwordKey], lockOf(files))
		case option == "-U" && accounts.UsesPW(files):
			s[passwordKey] = cmp.Or(accounts.WithoutLock(s[passwordKey]), "*")
		case option == "-U":
			s.set(passwordKey, strings.TrimPrefix(s[passwordKey], "!"))
		case i == len(options)-1: // all remaining options need a value
		case option == "-G":
			if !slices.Contains(options, "-a") {
				maps.DeleteFunc(s, func(key, _ string) bool { return strings.HasPrefix(key, memberPrefix) })
			}

			i++
			s.addMembers(strings.Split(options[i], ",")...)
		case keys[option] != "":
			i++
			s.set(keys[option], options[i])
		}
	}

	groups, err := readTable(files, groupFile)
	if named := groups.row(s[gidKey]); named != nil {
		s[gidKey] = named[2]
	}

	return err
}

// Recording wraps run so that commands such as useradd can be undone. The wrapper reports each
// account change, and any new home directory, to the given recorder. Other commands pass through
// unrecorded.
func Recording(run command.Runner, tree *host.Tree, to host.Recorder) command.Runner {
	return command.RunnerFunc(func(ctx context.Context, c command.Cmd) (out []byte, err error) {
		change, err := Predict(tree, c.Argv)

		switch {
		case err != nil:
			return nil, err
		case change == nil:
			return run.Run(ctx, c)
		}

		err = Record(ctx, tree, to, *change, func() error {
			if err := tree.Preserve(ctx, to, host.Replace, newHome(&tree.View, c.Argv, change)...); err != nil {
				return err
			}

			out, err = run.Run(ctx, c)

			return err
		})

		return out, err
	})
}

// Record records the intended change to an account, runs the callback that makes it, and then records the actual
// result. The result is recorded even if the callback fails.
func Record(
	ctx context.Context,
	files accounts.Files,
	to host.Recorder,
	intended host.AccountState,
	change func() error,
) error {
	intended.Predicted = true
	if err := to.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Account: &intended}}); err != nil {
		return err
	}

	changeErr := change()

	after, err := AccountOf(&intended).Read(files)
	if err == nil {
		made := host.AccountState{Kind: intended.Kind, Name: intended.Name, Before: intended.Before, After: after}
		err = to.Record(context.WithoutCancel(ctx), host.Change{UndoRecord: host.UndoRecord{Account: &made}})
	}

	return errors.Join(changeErr, err)
}

// newHome returns the path of the home directory that useradd is about to create, followed by the paths of the files
// that useradd copies there. It returns nil if the command creates no home directory.
func newHome(tree *host.View, argv []string, change *host.AccountState) []string {
	if argv[0] != "useradd" || !slices.Contains(argv, "-m") {
		return nil
	}

	home := change.After[homeKey]
	if !slices.Contains(argv, "-d") {
		home, _ = accounts.Home(tree, change.Name) // after an error, Home returns the usual directory
	}

	if _, err := tree.Lstat(home); !host.IsMissing(err) {
		return nil
	}

	skeleton := "/etc/skel"
	if accounts.UsesPW(tree) {
		skeleton = pwSkeleton
	}

	return copiesOf(tree, skeleton, home)
}

// pwSkeleton is FreeBSD's template for home directories. It has files such as dot.profile, which pw copies to .profile.
const pwSkeleton = "/usr/share/skel"

// copiesOf returns the paths that are created when a template, such as /etc/skel, is copied to the given path.
func copiesOf(tree *host.View, template, name string) []string {
	all := []string{name}

	if info, err := tree.Lstat(template); err == nil && info.IsDir() {
		entries, _ := tree.List(template) // after an error, an undo reports the directory as not empty
		for _, entry := range entries {
			copied := entry
			if strings.HasPrefix(template, pwSkeleton) && strings.HasPrefix(entry, "dot.") {
				copied = strings.TrimPrefix(entry, "dot")
			}

			all = append(all, copiesOf(tree, path.Join(template, entry), path.Join(name, copied))...)
		}
	}

	return all
}
