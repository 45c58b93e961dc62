package user

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// masterPasswd has the password hashes on FreeBSD, where pw(8) manages accounts.
const masterPasswd = "/etc/master.passwd"

// usesPW reports whether the machine manages its accounts with pw(8).
func usesPW(files *host.View) bool {
	_, err := files.Lstat(masterPasswd)

	return err == nil
}

// runPW does with pw what a command of the shadow suite, such as useradd, does on Linux. argv ends
// with "--" and the name. Both programs share most options.
func runPW(ctx context.Context, c handler.Call, argv []string) error {
	verb := argv[0]
	name := argv[len(argv)-1]

	options, err := pwOptions(c.Files, verb, name, argv[1:len(argv)-2])
	if err != nil {
		return err
	}

	cmd := command.Cmd{Argv: slices.Concat([]string{"pw", verb, "-n", name}, options), Finish: true}

	if slices.Contains(options, "-H") {
		cmd.Stdin, err = lockedHash(c.Files, name, slices.Contains(argv, "-L"))
		if err != nil {
			return err
		}
	}

	switch verb {
	case "groupdel":
		err = checkNotPrimary(c.Files, name)
	case "userdel":
		err = checkGroupNotShared(c.Files, name)
	}

	if err != nil {
		return err
	}

	_, err = c.Run.Run(ctx, cmd)

	return err
}

// pwOptions replaces the options that pw does not have, or reads differently.
func pwOptions(files *host.View, verb, name string, shadow []string) (options []string, err error) {
	for i := 0; i < len(shadow); i++ {
		switch option := shadow[i]; option {
		case "-M": // no home is the default

		case "-m":
			// Unlike useradd, pw gives an existing directory a new owner and mode.
			_, err := files.Lstat(newHome(name, shadow))
			if host.IsMissing(err) {
				options = append(options, option)
			} else if err != nil {
				return nil, err
			}

		case "-L", "-U":
			options = append(options, "-H", "0")

		case "-r":
			id, err := systemID(files, verb, shadow)
			if err != nil {
				return nil, err
			}

			options = append(options, id...)

		case "-a": // followed by -G
			groups, err := accounts.Groups().Load(files)
			if err != nil {
				return nil, err
			}

			i += 2
			options = append(options, "-G", strings.Join(append(groupsOf(name, groups), shadow[i]), ","))

		default:
			i++
			options = append(options, option, shadow[i])
		}
	}

	return options, nil
}

// newHome returns the home directory that these options of useradd give a user.
func newHome(name string, shadow []string) string {
	if at := slices.Index(shadow, "-d"); at >= 0 {
		return shadow[at+1]
	}

	return "/home/" + name
}

// systemID returns the option that gives a new system account the highest free number below those
// of people, as useradd does. The lower ones are reserved for packages.
func systemID(files *host.View, verb string, shadow []string) (option []string, err error) {
	const lowest = 100

	flag := "-u"
	if verb == "groupadd" {
		flag = "-g"
	}

	if slices.Contains(shadow, flag) {
		return nil, nil
	}

	users, err := accounts.Users().Load(files)
	if err != nil {
		return nil, err
	}

	groups, err := accounts.Groups().Load(files)
	if err != nil {
		return nil, err
	}

	for id := firstGroup - 1; id >= lowest; id-- {
		free := accounts.IsNumber(users.Name(id)) && accounts.IsNumber(groups.Name(id))
		if free {
			return []string{flag, strconv.Itoa(id)}, nil
		}
	}

	return nil, errors.New("system: all numbers for system accounts are in use: declare one")
}

// lockedHash returns the hash of a user's password with or without a lock. pw lock is not an
// option, because it also keeps the user from logging in with a key.
func lockedHash(files *host.View, name string, lock bool) ([]byte, error) {
	hash, err := hashIn(files, masterPasswd, name)
	if lock {
		return []byte("*" + hash + "\n"), err
	}

	return []byte(withoutLock(hash) + "\n"), err
}

// checkNotPrimary returns an error if a group is the primary group of a user, as groupdel does.
func checkNotPrimary(files *host.View, group string) error {
	groups, err := accounts.Groups().Load(files)
	if err != nil {
		return err
	}

	gid, err := groups.ID(group)
	if err != nil {
		return err
	}

	users, err := accounts.Users().Load(files)
	if err != nil {
		return err
	}

	if members := withPrimaryGroup(users, strconv.Itoa(gid)); len(members) > 0 {
		return fmt.Errorf("group %s is the primary group of user %s: remove that user first", group, members[0])
	}

	return nil
}

// checkGroupNotShared returns an error if pw userdel would remove the primary group of another user.
// It removes the user's own group unless that lists members.
func checkGroupNotShared(files *host.View, user string) error {
	groups, err := accounts.Groups().Load(files)
	if err != nil {
		return err
	}

	users, err := accounts.Users().Load(files)
	if err != nil {
		return err
	}

	var sharing []string

	for group := range groups.Entries() {
		hasMembers := strings.Join(accounts.Members(group), "") != ""
		if group[0] != user || hasMembers {
			continue
		}

		gid, err := groups.ID(user)
		if err != nil {
			return err
		}

		sharing = append(sharing, withPrimaryGroup(users, strconv.Itoa(gid))...)
	}

	at := slices.Index(sharing, user)
	if at < 0 || len(sharing) == 1 {
		return nil
	}

	other := slices.Delete(sharing, at, at+1)[0]

	return fmt.Errorf("pw would remove group %s, the primary group of user %s: run pw groupmod %[1]s -m %[2]s first",
		user, other)
}
