package packages

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
)

// fake is a package manager with one command, fake. A fakeMachine runs it.
type fake struct{}

func (fake) Installed(ctx context.Context, r handler.Request, name string) (State, error) {
	out, err := query(ctx, r, "fake", "list")
	installed := parseFake(out)
	rest, there := installed[name]
	version, held, _ := strings.Cut(rest, " ")
	return State{Package: Package{Version: version, Held: held != ""}, Present: there, Interrupted: installed["interrupted"], All: out}, err
}

func (fake) Newer(ctx context.Context, r handler.Request) (map[string]string, error) {
	out, err := query(ctx, r, "fake", "newer")
	newer := map[string]string{}
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		newer[f[0]] = f[1]
	}
	return newer, err
}

func (fake) Offer(ctx context.Context, r handler.Request, name string) (o Offer, err error) {
	out, err := query(ctx, r, "fake", "offer", name)
	if real, ok := strings.CutPrefix(out, "virtual "); ok {
		return Offer{Providers: strings.Fields(real)}, err
	}
	if o.Versions = strings.Fields(out); len(o.Versions) > 0 {
		o.Candidate = o.Versions[0]
	}
	return o, err
}

func (fake) Do(ctx context.Context, c handler.Call, change Change) error {
	if change.Items == nil {
		change.Items = []Item{{}}
	}
	for _, item := range change.Items {
		if err := do(ctx, c, "fake", string(change.Action), item.Name, item.Version); err != nil {
			return err
		}
	}
	return nil
}

// fakeMachine stores its packages in a file below its root.
type fakeMachine struct {
	root  string
	offer map[string][]string // the repository, newest first
	lists map[string][]string // the repository at the last refresh
}

const fakeDatabase = "/var/lib/fake/packages"

func newFakeMachine(root string) *fakeMachine {
	offer := map[string][]string{"keel-tool": {"2-1", "1-1"}, "keel-user": {"1-1"}, "keel-rival": {"1-1"}}
	return &fakeMachine{root: root, offer: offer, lists: maps.Clone(offer)}
}

func (m *fakeMachine) publish(testing.TB) {
	m.offer["keel-tool"] = append([]string{strings.Replace(m.offer["keel-tool"][0], "2", "3", 1)}, m.offer["keel-tool"]...)
}

func (m *fakeMachine) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(m.root, fakeDatabase))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	installed := parseFake(string(text))
	out, err := m.response(installed, append(c.Argv[1:], "", "")) // missing arguments are empty
	if c.Query || err != nil {
		return []byte(out), err
	}
	return nil, m.write(installed)
}

// parseFake reads the file of write: a name, its version and perhaps " held" on each
// line.
func parseFake(text string) map[string]string {
	installed := map[string]string{}
	for line := range strings.Lines(text) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		installed[name] = rest
	}
	return installed
}

func (m *fakeMachine) write(installed map[string]string) error {
	text := ""
	for _, name := range slices.Sorted(maps.Keys(installed)) {
		text += name + " " + installed[name] + "\n"
	}
	file := filepath.Join(m.root, fakeDatabase)
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o600), os.Chtimes(file, time.Time{}, time.Unix(1, 0)))
}

func (m *fakeMachine) response(installed map[string]string, args []string) (out string, err error) {
	refuse := func(format string, args ...any) (string, error) {
		return "", &command.ExitError{Code: 1, Stderr: fmt.Sprintf(format, args...)}
	}
	name, version, was := args[1], args[2], installed[args[1]]
	if installed["interrupted"] != "" && (args[0] == "install" || args[0] == "remove") {
		return refuse("repair it first")
	}
	switch args[0] {
	case "list":
		for _, name := range slices.Sorted(maps.Keys(installed)) {
			out += name + " " + installed[name] + "\n"
		}
	case "newer":
		for name, rest := range installed {
			if newest := m.lists[name]; len(newest) > 0 && newest[0] > rest[:len(newest[0])] {
				out += name + " " + newest[0] + "\n"
			}
		}
	case "offer":
		if out = strings.Join(m.lists[name], " "); name == "keel-virtual" {
			out = "virtual keel-tool"
		}
	case "refresh":
		m.lists = maps.Clone(m.offer)
	case "repair":
		delete(installed, "interrupted")
	case "install":
		switch {
		case strings.HasSuffix(was, " held"):
			return refuse("%s is held", name)
		case name == "keel-rival" && installed["keel-tool"] != "":
			return refuse("it conflicts with keel-tool")
		}
		installed[name] = version
	case "remove":
		if name == "keel-tool" && installed["keel-user"] != "" {
			return refuse("keel-user needs it")
		}
		delete(installed, name)
	case "hold", "unhold":
		installed[name] = strings.TrimSuffix(was, " held") + map[string]string{"hold": " held"}[args[0]]
	default:
		return refuse("what is %q?", args)
	}
	return out, nil
}
