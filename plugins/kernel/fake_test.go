package kernel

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
	"github.com/tlspu/keel/core/handler"
)

// write creates a file in a root, with its parent directories.
func write(t testing.TB, root, name, text string) {
	t.Helper()
	file := filepath.Join(root, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// files returns a Setup with files: pairs of a name and a text.
func files(pairs ...string) func(testing.TB, string) {
	return func(t testing.TB, root string) {
		for i := 0; i < len(pairs); i += 2 {
			write(t, root, pairs[i], pairs[i+1])
		}
	}
}

// fake responds as sysctl, modprobe and the kernel of a root do.
type fake struct{ root string }

func (f fake) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	fail := func(text string) ([]byte, error) { return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: text} }
	name := c.Argv[len(c.Argv)-1]
	prunes := slices.Contains(c.Env, handler.PruneVariable+"=1")
	if prunes && c.Argv[0] == "sh" {
		return f.script(ctx, c)
	}
	if !c.Live && !prunes {
		return nil, fmt.Errorf("run %s: it must be refused in a chroot", c)
	}
	switch strings.Join(c.Argv[:len(c.Argv)-1], " ") {
	case "sysctl -n":
		value, err := os.ReadFile(filepath.Join(f.root, "proc/sys", strings.ReplaceAll(name, ".", "/")))
		if err != nil {
			return fail("sysctl: cannot stat /proc/sys/" + name + ": No such file or directory")
		}
		return value, nil
	case "sysctl -p":
		text, err := append([]byte("\n"), c.Stdin...), error(nil)
		if name != "-" {
			text, err = os.ReadFile(filepath.Join(f.root, name))
		}
		if err != nil {
			return fail(err.Error())
		}
		key, value, _ := strings.Cut(strings.TrimSpace(string(text[strings.IndexByte(string(text), '\n'):])), " = ")
		if value == "refused" {
			return fail("sysctl: setting key \"" + key + "\": Invalid argument")
		}
		value = strings.ReplaceAll(strings.ReplaceAll(value, "0x10", "16"), " ", "\t") + "\n"
		return nil, os.WriteFile(filepath.Join(f.root, "proc/sys", strings.ReplaceAll(key, ".", "/")), []byte(value), 0o644)
	case "modprobe --", "modprobe -r --", "rmmod --":
		return nil, f.module(c, name)
	}
	return nil, fmt.Errorf("run %s: it is not known here", c)
}

// script runs an undo script on the files of the root.
func (f fake) script(ctx context.Context, c command.Cmd) ([]byte, error) {
	c.Argv = slices.Clone(c.Argv)
	c.Argv[2] = "rmmod() { false; }; " + strings.ReplaceAll(c.Argv[2], "/proc/modules", f.root+"/proc/modules")

	for i, arg := range c.Argv {
		if filepath.IsAbs(arg) {
			c.Argv[i] = f.root + arg
		}
	}

	return command.Exec{}.Run(ctx, c)
}

// module loads or unloads a module.
func (f fake) module(c command.Cmd, name string) error {
	list := filepath.Join(f.root, "proc/modules")
	text, err := os.ReadFile(list)
	if err != nil {
		return err
	}
	if name == "missing" {
		return &command.ExitError{Cmd: c, Code: 1, Stderr: "modprobe: FATAL: Module missing not found in directory /lib/modules/6.1"}
	}
	line := strings.ReplaceAll(name, "-", "_") + " 16384 0 - Live 0x0\n"
	lines := slices.DeleteFunc(strings.SplitAfter(string(text), "\n"), func(l string) bool { return l == line })
	switch {
	case c.Argv[0] == "rmmod":
	case c.Argv[1] == "-r": // it also unloads what only this module used
		lines = slices.DeleteFunc(lines, func(l string) bool { return strings.Contains(l, " 1 "+name+", ") })
	default:
		lines = append(lines, line)
	}
	return os.WriteFile(list, []byte(strings.Join(lines, "")), 0o644)
}
