package packages

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func (fake) Owned(context.Context, handler.Request, []string) ([]string, error) {
	return nil, errors.New("fake packages have no files")
}

// responses is a Runner with a response for each program.
type responses map[string]func(argv []string) (string, error)

func (r responses) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	out, err := r[c.Argv[0]](c.Argv)
	return []byte(out), err
}

// The output of dpkg and apk, and the cases in which it is inconclusive.
func TestOwned_responses(t *testing.T) {
	failed := func(code int, stderr string) error { return &command.ExitError{Code: code, Stderr: stderr} }
	for _, tt := range []struct {
		name string
		tool Tool
		out  string
		err  error
		want []string
		fail string
	}{
		{"dpkg, with diversions", apt{}, "dpkg: /usr/bin/dpkg\ndiversion by dash from: /bin/a\na, b: /usr/bin/b\n", failed(1, "dpkg-query: no path found matching pattern /bin/c\n"), []string{"/usr/bin/a", "/usr/bin/b"}, ""},
		{"dpkg that lost the files of a package", apt{}, "dpkg: /usr/bin/dpkg\n", failed(1, "dpkg-query: warning: files list file for package 'a' missing; assuming package has no files currently installed\ndpkg-query: no path found matching pattern /bin/a\n"), nil, "files list file for package 'a' missing"},
		{"dpkg without its lists", apt{}, "", failed(1, "dpkg-query: no path found matching pattern /usr/bin/dpkg\n"), nil, "does not even list dpkg"},
		{"dpkg that fails", apt{}, "dpkg: /usr/bin/dpkg\n", failed(2, "I/O error"), nil, "I/O error"},
		{"rpm that fails", dnf{}, "", failed(1, "cannot open the database"), nil, "cannot open the database"},
		{"rpm", dnf{}, "file /usr/bin/b is not owned by any package\na\nfile /usr/bin/c is not owned by any package\n", failed(2, ""), []string{"/usr/bin/a"}, ""},
		{"apk", apk{}, "/bin/a is owned by busybox-1.36.1-r5\n", failed(3, "ERROR: /usr/bin/a: Could not find owner package\n"), []string{"/usr/bin/a"}, ""},
		{"rpm with a damaged package", dnf{}, "file /usr/bin/a is not owned by any package\nfile /usr/bin/b is not owned by any package\nfile /usr/bin/c is not owned by any package\n", failed(3, "error: rpmdb: damaged header #4 retrieved -- skipping.\n"), nil, "damaged header #4"},
		{"pacman", pacman{}, "/usr/bin/a is owned by a 1-1\n", failed(1, "error: No package owns /usr/bin/b\nerror: No package owns /usr/bin/c\n"), []string{"/usr/bin/a"}, ""},
		{"pacman that lost the files of a package", pacman{}, "", failed(1, "error: could not open file /var/lib/pacman/local/a-1-1/files: No such file or directory\nerror: No package owns /usr/bin/a\n"), nil, "could not open file /var/lib/pacman/local/a-1-1/files"},
		{"apk with another error", apk{}, "", failed(3, "ERROR: /bin/a: Could not find owner package\nERROR: /bin/b: I/O error\n"), nil, "/bin/b: I/O error"},
		{"apk that fails", apk{}, "", failed(99, "ERROR: Unable to read database"), nil, "Unable to read database"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			response := func([]string) (string, error) { return tt.out, tt.err }
			l := contract.Call(t, t.TempDir(), responses{"dpkg-query": response, "rpm": response, "apk": response, "pacman": response}, nil).Request
			got, err := tt.tool.Owned(t.Context(), l, []string{"/usr/bin/a", "/usr/bin/b", "/usr/bin/c"})
			if tt.fail != "" {
				if err == nil || !strings.Contains(err.Error(), tt.fail) {
					t.Errorf("got %v, %v, want an error with %q", got, err, tt.fail)
				}
				return
			}
			if err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("got %v, %v, want %v", got, err, tt.want)
			}
		})
	}
}

// Files of a package that is being installed belong to none yet. Nothing is removed then.
func TestUnowned_whilePackagesChange(t *testing.T) {
	const installed = "dpkg\tamd64\tii \t1.21\n"
	for _, tt := range []struct {
		name, list, owner string
		locked            bool
		want              string
	}{
		{name: "dpkg unpacks it", list: installed + "cron\tamd64\tiH \t3.0\n", want: "dpkg had not completed cron"},
		{name: "apt runs", list: installed, locked: true, want: "process 7 (apt-get)"},
		{name: "apt runs, and no file is in doubt", list: installed, locked: true, owner: "cron: /etc/cron.d/new\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			put(t, root, map[string]string{"/etc/os-release": "ID=debian\n"})
			l := contract.Call(t, root, responses{"dpkg-query": func(argv []string) (string, error) {
				if argv[1] == "-W" {
					return tt.list, nil
				}
				return "dpkg: /usr/bin/dpkg\n" + tt.owner, &command.ExitError{Code: 1, Stderr: "dpkg-query: no path found matching pattern /x\n"}
			}}, nil).Request
			if tt.locked {
				lockApt(t, root)
			}
			got, err := with(managers()).Unowned(t.Context(), l, []string{"/etc/cron.d/new"})
			if len(got) > 0 || (err != nil) != (tt.want != "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, %v, want an error with %q", got, err, tt.want)
			}
		})
	}
}

// The handler directory queries too. It has no parameter for the package manager.
func TestUnowned_namesNoParameterOfOthers(t *testing.T) {
	for release, want := range map[string]string{
		"ID=mint\n":   `find the package manager: unknown ID in os-release "mint": use `,
		"ID=debian\n": "this machine has no command dpkg-query: install it",
	} {
		root := t.TempDir()
		put(t, root, map[string]string{"/etc/os-release": release, "/usr/bin/apt-get": ""})
		run := responses{"dpkg-query": func([]string) (string, error) { return "", fs.ErrNotExist }}
		_, err := with(managers()).Unowned(t.Context(), contract.Call(t, root, run, nil).Request, []string{"/etc/cron.d/x"})
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "parameter") {
			t.Errorf("%q: got %v, want %q and no parameter", release, err, want)
		}
	}
}

// A name with a newline could forge a line of the answer.
func TestUnowned_refusesControlCharacters(t *testing.T) {
	root := t.TempDir()
	put(t, root, map[string]string{"/etc/os-release": "ID=debian\n"})

	run := responses{"dpkg-query": func([]string) (string, error) { return "dpkg\tamd64\tii \t1.21\n", nil }}

	_, err := with(managers()).Unowned(t.Context(), contract.Call(t, root, run, nil).Request, []string{"/etc/a\nb"})
	if err == nil || !strings.Contains(err.Error(), "rename or remove it") {
		t.Errorf("got %v", err)
	}
}

func TestOwned_takesNoOtherAnswerForThatOfAFile(t *testing.T) {
	const file = `/etc/[a]*?\`

	run := responses{
		"rpm": func([]string) (string, error) { return "file " + file + ".bak is not owned by any package\n", nil },
		"dpkg-query": func(argv []string) (string, error) {
			if !slices.Contains(argv, `/etc/\[a]\*\?\\`) {
				t.Errorf("the name is a pattern in %q", argv)
			}

			return "dpkg: /usr/bin/dpkg\na:amd64: " + file + "\n", nil
		},
	}

	for _, tool := range []Tool{apt{}, dnf{}, zypper{}} {
		got, err := tool.Owned(t.Context(), contract.Call(t, t.TempDir(), run, nil).Request, []string{file, file + ".bak"})
		if err != nil || !slices.Equal(got, []string{file}) {
			t.Errorf("%T: got %q, %v", tool, got, err)
		}
	}
}

func TestOwned_aKilledQueryDisownsNothing(t *testing.T) {
	killed := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		return []byte("dpkg: /usr/bin/dpkg\nfile /a is not owned by any package\n"), &command.ExitError{Code: 137}
	})

	for _, tool := range []Tool{apt{}, dnf{}, pacman{}, apk{}} {
		_, err := tool.Owned(t.Context(), contract.Call(t, t.TempDir(), killed, nil).Request, []string{"/a"})
		if err == nil || !strings.Contains(err.Error(), "137") {
			t.Errorf("%T: got %v", tool, err)
		}
	}
}
