package packages

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// Not recorded: this is the output of yum 3 according to its documentation.
const yumDowngrades = `
$ RPM
| rpm	x86_64	1	4.11.3-48.el7
| curl	x86_64	2	7.29.0-59.el7
$ yum -C --setopt=exit_on_lock=True --setopt=*.skip_if_unavailable=True -q list --showduplicates curl
| Installed Packages
| curl.x86_64                      7.29.0-59.el7                      @base
| Available Packages
| curl.x86_64                      7.29.0-57.el7                      base
| curl.x86_64                      7.29.0-59.el7                      base
$ yum -C --setopt=exit_on_lock=True --setopt=*.skip_if_unavailable=True -q list --showduplicates curl
| Installed Packages
| curl.x86_64                      7.29.0-59.el7                      @base
| Available Packages
| curl.x86_64                      7.29.0-57.el7                      base
| curl.x86_64                      7.29.0-59.el7                      base
$ yum -C --setopt=exit_on_lock=True --setopt=*.skip_if_unavailable=True --assumeno downgrade curl-7.29.0-57.el7
| Transaction Summary
= 1
! Exiting on user command
$ yum -q -y --setopt=exit_on_lock=True downgrade curl-7.29.0-57.el7
$ RPM
| rpm	x86_64	1	4.11.3-48.el7
| curl	x86_64	3	7.29.0-57.el7
`

func TestYum_downgrades(t *testing.T) {
	query := `sh -c "exec rpm -qa --qf \"$0\" 2>&1" %{NAME}\t%{ARCH}\t%{INSTALLTIME}\t%|EPOCH?{%{EPOCH}:}:{}|%{VERSION}-%{RELEASE}\n`
	script, err := recorded.Script(strings.ReplaceAll(strings.TrimSpace(yumDowngrades), "RPM", query))
	if err != nil {
		t.Fatal(err)
	}
	root, machine := t.TempDir(), &recorded.Runner{Script: script}
	put(t, root, map[string]string{"/etc/os-release": "ID=centos\n", "/usr/bin/yum": ""})
	changed, err := with(managers()).Ensure(t.Context(), contract.Call(t, root, machine, map[string]string{"name": "curl", "version": "7.29.0-57.el7"}))
	if err != nil || !changed {
		t.Errorf("changed %t, error %v", changed, err)
	}
	if err := machine.Left(); err != nil {
		t.Error(err)
	}
}

// The first is recorded. The second is the output of dnf 5 according to its source, in
// libdnf5-cli/output/transaction_table.cpp.
func TestDnf_replaces(t *testing.T) {
	for plan, want := range map[string][]string{
		"Installing:\n keel-new             noarch             1-1             test             6.1 k\n     replacing  keel-old8.2.noarch 1-1\n":                                                                       {"keel-old8.2"},
		"Upgrading:\n keel-new8.2 noarch 0:2-1 test 6.1 KiB\n   replacing keel-new8.2 noarch 0:1-1 test 6.1 KiB\n   replacing keel-old8.2 noarch 0:1-1 test 6.1 KiB\n\nTransaction Summary:\n Replacing: 2 packages\n": {"keel-old8.2"},
	} {
		if got := dnfReplaces(plan); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// A long name has a line of its own, and messages may stand between packages.
func TestDnf_lines(t *testing.T) {
	run := responses{"dnf": func([]string) (string, error) {
		return "Available Packages\nkeel-with-a-name-that-fills-the-line.noarch\n                       1:1-1      test\nSecurity: kernel-core-4.18 is running\nkeel.noarch 2-1 test\n", nil
	}}
	got, err := dnf{}.Newer(t.Context(), contract.Call(t, t.TempDir(), run, nil).Request)
	want := map[string]string{"keel-with-a-name-that-fills-the-line": "1:1-1", "keel": "2-1"}
	if !maps.Equal(got, want) || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestCompareRPM(t *testing.T) {
	ascending := []string{"1.0~rc1-1", "1.0-1", "1.0-2", "1.0-10", "1.0^git-1", "1.0a-1", "1.0.1-1", "1.10-1", "1:0.1-1"}

	for i, a := range ascending {
		for j, b := range ascending {
			if got := compareRPM(a, b); (got < 0) != (i < j) || (got > 0) != (i > j) {
				t.Errorf("%s and %s: got %d", a, b, got)
			}
		}
	}
}

// The list follows libdnf5-cli/output/package_list_sections.cpp, which does not mark the repository of an installed
// package with "@".
func TestDnf5_installs(t *testing.T) {
	var ran string

	run := responses{"dnf": func(argv []string) (string, error) {
		switch {
		case slices.Contains(argv, "--"):
			return "", errors.New(`Unknown argument "--" for command "install"`)
		case slices.Contains(argv, "list"):
			return "Installed packages\ncurl.x86_64 8.9.1-2.fc41 anaconda\n\n" +
				"Available packages\ncurl.x86_64 8.9.1-2.fc41 fedora\ncurl.x86_64 8.9.1-3.fc41 updates\n\n", nil
		}

		ran = strings.Join(argv, " ")

		return "", nil
	}}

	call := contract.Call(t, t.TempDir(), run, nil)

	offer, err := dnf{}.Offer(t.Context(), call.Request, "curl")
	if err == nil {
		err = dnf{}.Do(t.Context(), call, Change{Action: Install, Items: []Item{{Name: "curl", Version: offer.Candidate}}})
	}

	if !strings.HasSuffix(ran, " install curl-8.9.1-3.fc41") || err != nil {
		t.Errorf("ran %q, %v", ran, err)
	}
}

// The answers of dnf 5 follow dnf5/commands/list/list.cpp and libdnf5-cli/output/package_list_sections.cpp.
func TestDnf_offers(t *testing.T) {
	const installedOnly = "Installed packages\ncurl.x86_64 8.9.1-1.fc41 anaconda\n\n"

	failed := func(stderr string) error { return &command.ExitError{Code: 1, Stderr: stderr} }

	for _, tt := range []struct {
		name    string
		out     string
		err     error
		want    []string
		wantErr bool
	}{
		{name: "no match in dnf 4", err: failed("Error: No matching Packages to list\n")},
		{name: "no match up to dnf 5.4.4", err: failed("No matching packages to list\n")},
		{name: "no match since dnf 5.4.5", err: failed("")},
		{name: "an error", err: failed("Error in configuration file \"/etc/dnf/dnf.conf\"\n"), wantErr: true},
		{name: "a silent crash", err: &command.ExitError{Code: 139}, wantErr: true},
		{name: "a version that no repository has", out: installedOnly},
		{
			name: "a version with an epoch",
			out:  installedOnly + "Available packages\ncurl.x86_64 8.9.1-2.fc41 fedora\ncurl.x86_64 1:8.0-1.fc41 updates\n\n",
			want: []string{"1:8.0-1.fc41", "8.9.1-2.fc41"},
		},
	} {
		run := responses{"dnf": func(argv []string) (string, error) {
			if slices.Contains(argv, "repoquery") {
				return "", nil
			}

			return tt.out, tt.err
		}}

		got, err := dnf{}.Offer(t.Context(), contract.Call(t, t.TempDir(), run, nil).Request, "curl")
		if !slices.Equal(got.Versions, tt.want) || (err != nil) != tt.wantErr {
			t.Errorf("%s: got %q, %v", tt.name, got.Versions, err)
		}
	}
}

// The plans of dnf 5 follow libdnf5-cli/output/transaction_table.cpp.
func TestDnf_prefers(t *testing.T) {
	const head = "Package Arch Version Repository Size\n"

	for _, tt := range []struct {
		name string
		plan string
		want string
	}{
		{"dnf 4, with a wrapped row", head + "Installing:\n app\n      noarch 1.1-1 base 6.0 k\n\nTransaction Summary\n", "1.1-1"},
		{"dnf 5.2", head + "Installing:\n app noarch 1.1-1 base 6.0 KiB\n\nTransaction Summary:\n", "1.1-1"},
		{"dnf 5.3", head + "Downgrading:\n app noarch 0:1.1-1 base 6.0 KiB\n   replacing app noarch 0:2.0-1 base 6.0 KiB\n", "1.1-1"},
		{"an epoch", head + "Installing:\n app-libs noarch 0:1.9-1 base 1 KiB\n app noarch 2:1.0-1 base 6.0 KiB\n", "2:1.0-1"},
		{"no plan", "", ""},
	} {
		run := responses{"dnf": func([]string) (string, error) {
			return tt.plan, &command.ExitError{Code: 1, Stderr: "Operation aborted by the user.\n"}
		}}

		request := contract.Call(t, t.TempDir(), run, nil).Request

		got, err := dnf{}.prefer(t.Context(), request, pin{name: "app", version: "1.*"}, []string{"2:1.0-1", "1.9-1", "1.1-1"})
		if got != tt.want || err != nil {
			t.Errorf("%s: got %q, %v", tt.name, got, err)
		}
	}
}

// The file of dnf 5 follows libdnf5/rpm/versionlock_config.cpp.
func TestDnf_holds(t *testing.T) {
	run := responses{"sh": func([]string) (string, error) { return "rpm\tx86_64\t1\t4.20-1\ncurl\tx86_64\t2\t8.9-1\n", nil }}

	for file, text := range map[string]string{
		"/etc/dnf/plugins/versionlock.list": "\n# Added lock on Tue Jan  5 20:55:14 2027\ncurl-0:8.9-1.*\n",
		"/etc/dnf/versionlock.toml": "version = \"1.0\"\n\n[[packages]]\nname = \"curl\"\n\n" +
			"[[packages.conditions]]\nkey = \"evr\"\ncomparator = \"=\"\nvalue = \"8.9-1\"\n",
	} {
		root := t.TempDir()
		put(t, root, map[string]string{file: text})

		for name, want := range map[string]bool{"curl": true, "rpm": false} {
			if got, err := (dnf{}).Installed(t.Context(), contract.Call(t, root, run, nil).Request, name); got.Held != want || err != nil {
				t.Errorf("%s, %s: held is %t, %v", file, name, got.Held, err)
			}
		}
	}
}
