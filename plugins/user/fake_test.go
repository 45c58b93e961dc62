package user

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
)

const (
	passwd = "root:x:0:0:root:/root:/bin/bash\nbob:x:1000:1000::/home/bob:/bin/sh\n"
	group  = "root:x:0:\nsudo:x:27:bob\nadm:x:4:\nbob:x:1000:\n"
)

// prepared returns a Setup with users, groups and shells, and more files: pairs of a
// name and a text.
func prepared(more ...string) func(testing.TB, string) {
	return func(t testing.TB, root string) {
		t.Helper()
		pairs := append([]string{"etc/passwd", passwd, "etc/group", group, "bin/sh", "", "bin/bash", "", "home/bob/.profile", ""}, more...)
		for i := 0; i < len(pairs); i += 2 {
			file := filepath.Join(root, pairs[i])
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(pairs[i+1]), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if err := filepath.WalkDir(filepath.Join(root, "home/bob"), func(name string, _ os.DirEntry, err error) error {
			return errors.Join(err, os.Chown(name, 1000, 1000))
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// fake changes the files of a root as useradd, usermod and userdel do.
type fake struct {
	root string
	kill bool // useradd before it creates the home

	owned   string // what find prints
	findErr error
}

func (f fake) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	if c.Argv[0] == "find" {
		return []byte(f.owned), f.findErr
	}
	if c.Argv[len(c.Argv)-2] != "--" {
		return nil, fmt.Errorf("run %s: a name could be an option", c)
	}
	name := c.Argv[len(c.Argv)-1]
	if strings.HasPrefix(c.Argv[0], "group") {
		groups := slices.DeleteFunc(f.edit("group", slices.Clone), func(e []string) bool { return e[0] == name })
		if c.Argv[0] == "groupadd" {
			groups = append(groups, []string{name, "x", map[string]string{"-g": c.Argv[2], "-r": "999"}[c.Argv[1]], ""})
		}
		return nil, f.save("group", groups)
	}
	entry := []string{name, "x", "1001", "1001", "", "/home/" + name, "/bin/sh"}
	users := f.edit("passwd", func(e []string) []string {
		if e[0] == name {
			entry = e
			return nil
		}
		return e
	})
	if c.Argv[0] == "userdel" {
		return nil, errors.Join(f.save("passwd", users), f.save("group", f.edit("group", without(name))))
	}
	groups := f.edit("group", func(e []string) []string { return e })
	if c.Argv[0] == "useradd" && !slices.Contains(c.Argv, "-g") && slices.ContainsFunc(groups, func(e []string) bool { return e[0] == name }) {
		return nil, &command.ExitError{Cmd: c, Code: 9, Stderr: "useradd: group " + name + " exists - if you want to add this user to that group, use -g."}
	}
	for i := 1; i < len(c.Argv)-2; i++ {
		if c.Argv[i] == "-L" {
			entry[1] = "!" + entry[1]
		}
		if c.Argv[i] == "-U" {
			entry[1] = strings.TrimPrefix(entry[1], "!")
		}
		if slices.Contains([]string{"-m", "-M", "-r", "-a", "-L", "-U"}, c.Argv[i]) {
			continue
		}
		value := c.Argv[i+1]
		switch c.Argv[i] {
		case "-u":
			entry[2] = value
		case "-c":
			entry[4] = value
		case "-g":
			for _, g := range groups {
				if g[0] == value || g[2] == value {
					entry[3] = g[2]
				}
			}
		case "-G":
			if !slices.Contains(c.Argv, "-a") {
				groups = f.edit("group", without(name))
			}
			for _, g := range groups {
				if slices.Contains(strings.Split(value, ","), g[0]) {
					g[3] = strings.Trim(g[3]+","+name, ",")
				}
			}
		case "-d":
			entry[5] = value
		case "-s":
			entry[6] = value
		default:
			return nil, fmt.Errorf("run %s: option %s is not known here", c, c.Argv[i])
		}
		i++
	}
	err := errors.Join(f.save("passwd", append(users, entry)), f.save("group", groups))
	if c.Argv[0] == "useradd" && f.kill {
		return nil, errors.New("signal: killed")
	}
	if c.Argv[0] == "useradd" && c.Argv[1] == "-m" {
		home := filepath.Join(f.root, entry[5])
		var uid, gid int
		_, _ = fmt.Sscan(entry[2]+" "+entry[3], &uid, &gid)
		if _, e := os.Lstat(home); e == nil {
			return nil, err
		}
		if e := os.MkdirAll(home, 0o755); e != nil {
			return nil, &command.ExitError{Cmd: c, Code: 12, Stderr: "useradd: cannot create directory " + home}
		}
		err = errors.Join(err, os.Chown(home, uid, gid))
	}
	return nil, err
}

// without takes a user out of all groups.
func without(name string) func([]string) []string {
	return func(e []string) []string {
		e[3] = strings.Join(slices.DeleteFunc(strings.Split(e[3], ","), func(m string) bool { return m == name }), ",")
		return e
	}
}

func (f fake) edit(file string, each func([]string) []string) (lines [][]string) {
	text, _ := os.ReadFile(filepath.Join(f.root, "etc", file))
	for line := range strings.Lines(string(text)) {
		if e := each(strings.Split(strings.TrimSpace(line), ":")); e != nil {
			lines = append(lines, e)
		}
	}
	return lines
}

func (f fake) save(file string, lines [][]string) error {
	text := ""
	for _, e := range lines {
		text += strings.Join(e, ":") + "\n"
	}
	return os.WriteFile(filepath.Join(f.root, "etc", file), []byte(text), 0o644)
}
