package packages

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
)

// Common problems with dnf, zypper and pacman. TestApt_onAHost covers apt.
func TestManagers_troubleInARoot(t *testing.T) {
	for _, r := range inARoot()[1:] {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			root, run := r.boot(t)
			h := &installed{T: t, root: root, run: run, packages: r.packages}
			h.sh("publish keel-tool 1\npublish keel-big 1\npublish keel-needs 1 depends keel-big\n" + synced)
			h.want(h.ensure("name=keel-tool"), true, "")
			processesForManyPackages(h)
			fullFileSystem(h)
			removedWhileHeld(h)
			if r.name == "pacman" {
				pacmanPartialUpgrade(h)
				return
			}
			rpmMirror(h)
			rpmReplaces(h)
			rpmDamaged(h)
		})
	}
}

// A pass without changes runs as many commands for 50 packages as for one.
func processesForManyPackages(h *installed) {
	put(h, h.root, map[string]string{listsFile: refreshedNow()})
	processes := func(packages int) int {
		counted := &countingRunner{Runner: h.run}
		m := contract.Machine(h, h.root, counted)
		for i := range packages {
			drift.Check(h.Context(), h.target(m, fmt.Sprintf("name=keel-%d ensure=absent", i)))
			drift.Check(h.Context(), h.target(m, "name=keel-tool ensure=latest"))
		}
		return len(counted.commands)
	}
	if one, many := processes(1), processes(50); one != many || one == 0 {
		h.Errorf("%d processes for one package, %d for 50", one, many)
	}
}

// pacman counts a package as installed even if one of its files could not be unpacked.
func fullFileSystem(h *installed) {
	full := filepath.Join(h.root, "usr/share/keel-big")
	if err := errors.Join(os.Mkdir(full, 0o755), syscall.Mount("tmpfs", full, "tmpfs", 0, "nr_inodes=1")); err != nil {
		h.Fatal(err)
	}
	if err := h.ensure("name=keel-needs").Err; err == nil || !strings.Contains(err.Error(), "/usr/share/keel-big") {
		h.Errorf("on a full file system the error is %v", err)
	}
	if err := syscall.Unmount(full, syscall.MNT_DETACH); err != nil {
		h.Fatal(err)
	}
	h.want(h.ensure("name=keel-needs"), true, "")
	if version := h.sh("cat /usr/share/keel-big/version"); version != "1\n" {
		h.Errorf("the file of the package holds %q", version)
	}
	h.want(h.ensure("name=keel-needs ensure=absent"), true, "")
}

// A package can be held although someone has removed it.
func removedWhileHeld(h *installed) {
	h.want(h.ensure("name=keel-big hold=true"), true, "")
	h.sh(map[string]string{"apt": "dpkg --remove", "rpm": "rpm -e", "pacman": "pacman -R --noconfirm"}[h.packages] + " keel-big")
	if h.packages == "rpm" {
		h.want(h.ensure("name=keel-big"), false, "package keel-big is held at a version that is not installed: set the parameter hold")
	}
	h.want(h.ensure("name=keel-big hold=true"), true, "")
	h.want(h.ensure("name=keel-big hold=false ensure=absent"), true, "")
	h.want(h.ensure("name=keel-big"), true, "")
}

func pacmanPartialUpgrade(h *installed) {
	h.sh("publish keel-new 1 groups keel-group\npublish keel-tool 2\n" + synced)
	h.want(h.ensure("name=keel-new"), false, "package keel-tool has a pending upgrade, and other packages may too: "+errPartialUpgrade.Error())
	h.want(h.ensure("name=keel-group"), false, "keel-group is a virtual package: use one of keel-new")
	h.want(h.ensure("name=keel-tool version=2-1"), true, "")
	h.want(h.ensure("name=keel-new"), true, "")
}

func rpmMirror(h *installed) {
	h.sh("printf '[dead]\nname=dead\nenabled=1\nbaseurl=http://127.0.0.1:9/\n' | tee /etc/yum.repos.d/dead.repo >/etc/zypp/repos.d/dead.repo; rm " + listsFile)
	h.want(h.ensure("name=keel-tool ensure=latest"), false, "refresh the package index: ")
	h.sh("rm /etc/yum.repos.d/dead.repo /etc/zypp/repos.d/dead.repo")
}

// A package that replaces another one removes it. That must have been requested.
func rpmReplaces(h *installed) {
	h.sh("publish keel-new 1 provides 'keel-tool\nObsoletes: keel-tool'\npublish keel-user 1 depends keel-tool\nrm " + listsFile)
	h.want(h.ensure("name=keel-user"), true, "")
	refused := fmt.Sprint(h.ensure("name=keel-new").Err)
	_, byHand, ok := strings.Cut(refused, "conflicts with keel-tool, and Keel does not remove undeclared packages: declare the conflicting packages with ensure: absent, list them all in names to change their versions together, or replace it by hand with `")
	byHand, _, _ = strings.Cut(byHand, "`")
	if !ok {
		h.Fatalf("got %s", refused)
	}
	if out := h.sh("rpm -qa"); !strings.Contains(out, "keel-tool") {
		h.Errorf("keel-tool is gone: %s", out)
	}
	// keel-user needs it, so that it cannot be removed first.
	h.sh(strings.NewReplacer("dnf ", "dnf -y ", "zypper ", "zypper -n ").Replace(byHand))
	h.want(h.ensure("name=keel-new"), false, "")
}

// rpm leaves out a package that it cannot read, and succeeds.
func rpmDamaged(h *installed) {
	h.sh(`python3 - <<'E'
import sqlite3
db = sqlite3.connect('/var/lib/rpm/rpmdb.sqlite')
for number, header in db.execute('select hnum, blob from Packages').fetchall():
    if b'keel-big' in header:
        db.execute('update Packages set blob = ? where hnum = ?', (header[:40] + b'x' * 40 + header[80:], number))
db.commit()
E
`)
	h.want(h.ensure("name=keel-big ensure=absent"), false, "rpm cannot read all packages: ")
	h.want(h.ensure("name=keel-big"), false, "rpm cannot read all packages: ")
}

func TestDryRun_findsHoldsAndConflicts(t *testing.T) {
	apt := inARoot()[0]
	root, run := apt.boot(t)

	h := &installed{T: t, root: root, run: run, packages: apt.packages}
	h.sh(published + "publish keel-big 1")
	h.want(h.ensure("name=keel-tool"), true, "")
	h.want(h.ensure("name=keel-big hold=true"), true, "")

	for want, params := range map[string]map[string]string{
		"conflicts with keel-tool": {"name": "keel-rival"},
		"is held":                  {"name": "keel-big", "ensure": "absent"},
		"<nil>":                    {"name": "keel-user"},
	} {
		if err := with(managers()).DryRun(t.Context(), contract.Call(t, root, run, params).Request); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v: got %v, want %s", params, err, want)
		}
	}
}
