package packages

import (
	"embed"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/golden"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/recorded"
)

//go:embed testdata/*.sh
var scripts embed.FS

// published creates the repository that contract.Packages describes, with the functions
// of testdata/*.sh.
const published = `
publish keel-tool 1 provides keel-virtual
publish keel-tool 2 provides keel-virtual
publish keel-user 1 depends keel-tool
publish keel-rival 1 conflicts keel-tool
` + synced

// synced refreshes the lists of pacman. Keel never does that.
const synced = "[ ! -e /var/lib/pacman/sync ] || pacman -Syy >/dev/null\n"

// shell runs a shell script on a machine, after the one in testdata that creates
// packages.
func shell(t testing.TB, run command.Runner, packages, text string) string {
	t.Helper()
	before, err := scripts.ReadFile("testdata/" + packages + ".sh")
	if err != nil {
		t.Fatal(err)
	}
	out, err := run.Run(t.Context(), command.Cmd{Argv: []string{"sh", "-eu"}, Stdin: append(before, text...)})
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// installed is a machine with a real package manager.
type installed struct {
	*testing.T
	root     string
	run      command.Runner
	packages string // script in testdata that creates packages
	notes    []string
}

// target manages one package. params has the form "name=curl hold=true".
func (i *installed) target(e *handler.Executor, params string) drift.Planner {
	spec := handler.Spec{ID: "sample", Handler: with(managers()), Params: map[string]string{}, Note: func(s string) { i.notes = append(i.notes, s) }}
	for _, p := range strings.Fields(params) {
		key, value, _ := strings.Cut(p, "=")
		spec.Params[key] = value
	}
	return e.Target(spec)
}

func (i *installed) ensure(params string) drift.Result {
	i.Helper()
	i.notes = nil
	return drift.Ensure(i.Context(), i.target(contract.Machine(i, i.root, i.run), params), drift.Options{})
}

// want checks a result of ensure.
func (i *installed) want(r drift.Result, changed bool, err string) {
	i.Helper()
	if r.Changed != changed || err == "" && r.Err != nil || err != "" && (r.Err == nil || !strings.Contains(r.Err.Error(), err)) {
		i.Errorf("changed %t, error %v; want %t, %q", r.Changed, r.Err, changed, err)
	}
}

func (i *installed) sh(text string) string { i.Helper(); return shell(i, i.run, i.packages, text) }

// inARoot returns each package manager in its own root, without systemd.
func inARoot() []inRoot {
	return []inRoot{
		{"apt", "apt", parts.Debian, nil, "/var/lib/dpkg/status"},
		{"dnf", "rpm", parts.Packages, []string{"/etc/dnf/plugins/versionlock.list"}, "/var/lib/rpm/rpmdb.sqlite"},
		{"zypper", "rpm", parts.Packages, []string{"/etc/zypp/locks"}, "/var/lib/rpm/rpmdb.sqlite"},
		{"pacman", "pacman", parts.Packages, []string{"/etc/pacman.conf"}, "/var/lib/pacman/local/ALPM_DB_VERSION"},
	}
}

// providedTdnf returns the root in KEEL_TDNF_ROOT, if any: one like parts.Packages that also has tdnf,
// which Debian lacks. Without it, TestManagers_contract replays what was recorded there.
func providedTdnf() []inRoot {
	dir := os.Getenv("KEEL_TDNF_ROOT")
	if dir == "" {
		return nil
	}

	root := func(t testing.TB) string { return parts.Overlay(t, dir) }
	locks := []string{tdnfLocks + "/keel-keel-tool.conf"}

	return []inRoot{{"tdnf", "rpm", root, locks, "/var/lib/rpm/rpmdb.sqlite"}}
}

type inRoot struct {
	name     string
	packages string // script in testdata that creates packages
	root     func(testing.TB) string
	files    []string // written by the package manager and read by Keel
	database string
}

func (r inRoot) boot(t *testing.T) (root string, run command.Runner) {
	t.Helper()
	root = r.root(t)
	run, err := command.At(root, command.Chroot)
	if err != nil {
		t.Fatal(err)
	}
	put(t, root, map[string]string{"/etc/os-release": "ID=" + managers()[r.name].Systems[0] + "\n"})
	return root, run
}

// This records the output for tests on other machines.
func TestManagers_contractInARoot(t *testing.T) {
	for _, r := range append(inARoot(), providedTdnf()...) {
		if r.name == "apt" && !*golden.Update {
			continue // TestApt_onAHost runs it
		}
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			root, run := r.boot(t)
			shell(t, run, r.packages, published)
			machine := &recorded.Recorder{Next: run, Root: root, Files: r.files, Keep: worthKeeping}
			contract.PackageManager(t, contract.Packages{
				Handler: with(managers()), Root: root, Run: machine, Version: release, Whole: whole(r.name),
				Publish: func(t testing.TB) { shell(t, run, r.packages, "publish keel-tool 3 provides keel-virtual") },
			})
			if *golden.Update && !t.Failed() {
				if err := os.WriteFile(filepath.Join("testdata", r.name+".txt"), []byte(machine.Transcript.String()), 0o644); err != nil {
					t.Error(err)
				}
			}
			severalPackages(t, root, run)
		})
	}
}

func TestDnf_installsADeclaredPackageThatIsExcluded(t *testing.T) {
	t.Parallel()

	r := inARoot()[1]
	root, run := r.boot(t)
	shell(t, run, r.packages, published+"\nsed -i '/^baseurl/a exclude=keel-*' /etc/yum.repos.d/*.repo; grep -q exclude /etc/yum.repos.d/*.repo")

	severalPackages(t, root, run)
}

// severalPackages installs, holds and removes two packages together. Removing them one at a time
// would fail, because the second needs the first.
func severalPackages(t *testing.T, root string, run command.Runner) {
	t.Helper()
	for _, p := range []map[string]string{
		{"names": "keel-tool=2* keel-user", "hold": "true"},
		{"names": "keel-tool keel-user", "hold": "false", "ensure": "absent"},
	} {
		target := contract.Machine(t, root, run).Target(handler.Spec{Handler: with(managers()), Params: p})
		if r := drift.Ensure(t.Context(), target, drift.Options{}); r.Err != nil || !r.Changed {
			t.Errorf("%v: changed %t, error %v", p, r.Changed, r.Err)
		}
	}
}

// worthKeeping reports whether a line of output belongs in a transcript. It omits the
// machine's own packages and progress messages.
func worthKeeping(argv []string, line string) bool {
	switch argv[0] {
	case "dpkg-query":
		return strings.HasPrefix(line, "keel-") || strings.HasPrefix(line, "dpkg\t")
	case "apt-get":
		isList := strings.HasPrefix(line, "The following") || (strings.HasPrefix(line, "  ") && !strings.Contains(line, "not found"))
		return isList || strings.HasPrefix(line, "Inst ") || strings.HasPrefix(line, "Remv ")
	}
	return true
}
