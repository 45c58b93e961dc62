package packages

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
)

// status returns a package's status in dpkg.
func (h *installed) status(name string) string {
	return strings.TrimSpace(h.sh("dpkg-query -W -f '${db:Status-Abbrev}${Version}' " + name + " || true"))
}

// All subtests use one booted host, through nsenter and transient units.
func TestApt_onAHost(t *testing.T) {
	t.Parallel() // it waits for locks
	machine.InPod(t, machine.Options{}, func(t *testing.T) {
		run, err := command.At("/host", command.Auto)
		if err != nil {
			t.Fatal(err)
		}
		shell(t, run, "apt", published)
		t.Run("the contract", func(t *testing.T) {
			contract.PackageManager(t, contract.Packages{
				Handler: with(managers()), Root: "/host", Run: run, Version: release,
				Publish: func(t testing.TB) { shell(t, run, "apt", "publish keel-tool 3 provides keel-virtual") },
			})
		})
		for _, tt := range []struct {
			name string
			test func(h *installed)
		}{
			{"a conffile that was edited", aptConffile},
			{"only configuration is left", aptConfigurationLeft},
			{"a hook that prompts", aptHook},
			{"somebody else has the lock", aptLock},
			{"a package that was half configured", aptHalfConfigured},
			{"a database that cannot be read", aptBrokenDatabase},
			{"an unresponsive mirror", aptMirror},
			{"preferences", aptPreferences},
			{"a full disk", aptFullDisk},
			{"removed while held", removedWhileHeld},
			{"a dependency", aptDependency},
			{"many packages", processesForManyPackages},
			{"a stale index", aptStaleIndex},
		} {
			t.Run(tt.name, func(t *testing.T) { tt.test(&installed{T: t, root: "/host", run: run, packages: "apt"}) })
		}
	})
}

func aptConffile(h *installed) {
	for _, version := range []string{"1", "2"} {
		h.sh("mkdir -p /srv/files/etc /srv/scripts; echo /etc/keel.conf >/srv/scripts/conffiles; echo " + version + " >/srv/files/etc/keel.conf; publish keel-conf " + version)
	}
	h.want(h.ensure("name=keel-conf version=1-1"), true, "")
	h.sh("echo edited >/etc/keel.conf")
	h.want(h.ensure("name=keel-conf version=2-1"), true, "")
	if got := h.sh("cat /etc/keel.conf"); got != "edited\n" {
		h.Errorf("the file holds %q", got)
	}
}

func aptConfigurationLeft(h *installed) {
	h.want(h.ensure("name=keel-conf ensure=absent"), true, "")
	if got := h.status("keel-conf"); got != "rc 2-1" {
		h.Fatalf("dpkg says %q", got)
	}
	h.want(h.ensure("name=keel-conf ensure=absent"), false, "")
	h.want(h.ensure("name=keel-conf"), true, "")
	if got := h.status("keel-conf"); got != "ii 2-1" {
		h.Errorf("dpkg says %q", got)
	}
}

// Hooks such as needrestart prompt after dpkg has finished.
func aptHook(h *installed) {
	h.sh(`cat >/etc/apt/apt.conf.d/99ask <<'E'
DPkg::Post-Invoke {"echo 'Which services?'; read answer || answer=nobody; echo $answer $NEEDRESTART_MODE >/run/answer"; };
E`)
	h.want(h.ensure("name=keel-tool"), true, "")
	if got := h.sh("rm /etc/apt/apt.conf.d/99ask; cat /run/answer"); got != "nobody l\n" {
		h.Errorf("the hook was told %q", got)
	}
}

func aptLock(h *installed) {
	h.sh("before='echo >/run/inside; read go </run/go' publish keel-slow 1; apt-get -q update; mkfifo /run/inside /run/go")
	other := make(chan error, 1)
	go func() {
		_, err := h.run.Run(h.Context(), command.Cmd{Argv: []string{"apt-get", "-y", "install", "keel-slow"}, Timeout: 5 * time.Minute})
		other <- err
	}()
	h.sh("read inside </run/inside")
	r := h.ensure("name=keel-tool ensure=absent lockTimeout=3m")
	wait := (*drift.Wait)(nil)
	if !errors.As(r.Err, &wait) || wait.GiveUp != 3*time.Minute || !strings.Contains(wait.Reason, "(apt-get)") || r.Changed {
		h.Errorf("got %v, changed %t, want a wait for apt-get", r.Err, r.Changed)
	}
	h.sh("echo go >/run/go")
	if err := <-other; err != nil {
		h.Error(err)
	}
	h.want(h.ensure("name=keel-tool ensure=absent"), true, "")
}

func aptHalfConfigured(h *installed) {
	h.sh("after='[ ! -e /run/bad ] || { echo no license >&2; exit 1; }' publish keel-half 1; touch /run/bad")
	const cause = "no license (installed keel-half package post-installation script subprocess returned error exit status 1)"
	h.want(h.ensure("name=keel-half"), true, cause)
	if got := h.status("keel-half"); got != "iF 1-1" {
		h.Fatalf("dpkg says %q", got)
	}
	h.sh("publish keel-half 2; publish keel-lone 1 depends keel-tool; publish keel-lone 2 depends keel-tool; apt-get -q update")
	h.want(h.ensure("name=keel-half"), false, cause)
	if got := h.status("keel-half"); got != "iF 1-1" {
		h.Errorf("dpkg says %q: nobody asked for another version", got)
	}
	h.sh("rm /run/bad")
	h.want(h.ensure("name=keel-tool"), true, "") // any package completes the interrupted run
	if diff := cmp.Diff([]string{"completed an interrupted run of the package manager first: dpkg had not completed keel-half"}, h.notes); diff != "" {
		h.Error(diff)
	}
	h.want(h.ensure("name=keel-half"), false, "")
	h.sh("dpkg --remove keel-tool; dpkg --unpack /srv/repo/keel-lone_1.deb")
	h.want(h.ensure("name=keel-lone"), true, "")
	if got := h.status("keel-half") + h.status("keel-lone"); got != "ii 1-1ii 1-1" {
		h.Errorf("dpkg says %q: nobody asked for another version", got)
	}
	h.sh("dpkg --remove keel-lone")
	h.want(h.ensure("name=keel-tool"), true, "") // it came as a dependency
}

func aptBrokenDatabase(h *installed) {
	h.sh("cp /var/lib/dpkg/status /run/status")
	for how, want := range map[string]string{
		"echo garbage >>/var/lib/dpkg/status": "parsing file '/var/lib/dpkg/status'",
		": >/var/lib/dpkg/status":             "does not even list dpkg",
		"rm /var/lib/dpkg/status":             "does not even list dpkg",
	} {
		h.sh(how)
		h.want(h.ensure("name=keel-slow"), false, want)
		h.want(h.ensure("name=keel-conf ensure=absent"), false, want)
		h.sh("cp /run/status /var/lib/dpkg/status")
	}
	h.want(h.ensure("name=keel-slow"), false, "")
}

func aptMirror(h *installed) {
	h.want(h.ensure("name=keel-conf version=1-1"), true, "")
	h.sh("cp /etc/apt/sources.list /run; echo 'deb [trusted=yes] http://127.0.0.1:9/ ./' >>/etc/apt/sources.list; rm " + listsFile)
	h.want(h.ensure("name=keel-conf ensure=latest"), false, "refresh the package index: ")
	h.want(h.ensure("name=keel-tool ensure=latest"), false, "; retry after ") // without another refresh
	if got := h.status("keel-conf"); got != "ii 1-1" {
		h.Errorf("dpkg says %q", got)
	}
	h.sh("cp /run/sources.list /etc/apt; rm " + listsFile)
	h.want(h.ensure("name=keel-conf ensure=latest"), true, "")
}

// An administrator can forbid a package with a negative priority.
func aptPreferences(h *installed) {
	h.sh("printf 'Package: keel-pinned\\nPin: version *\\nPin-Priority: -1\\n' >/etc/apt/preferences.d/keel; publish keel-pinned 1; rm -f " + listsFile)
	h.want(h.ensure("name=keel-pinned"), false, "the preferences of this machine allow no version of package keel-pinned: change the package manager's preferences, or set the parameter version to one of 1-1")
	h.want(h.ensure("name=keel-pinned version=1-1"), true, "")
}

func aptFullDisk(h *installed) {
	h.sh("mkdir -p /srv/files/opt/big; head -c 1000000 /dev/zero >/srv/files/opt/big/file; publish keel-big 1; mkdir -p /opt/big; mount -t tmpfs -o size=64k tmpfs /opt/big")
	h.want(h.ensure("name=keel-big"), false, "No space left on device")
	h.sh("umount /opt/big")
	h.want(h.ensure("name=keel-big"), true, "")
}

// A package that is installed only as a dependency would be removed with the package
// that needs it.
func aptDependency(h *installed) {
	h.want(h.ensure("name=keel-tool ensure=absent"), true, "")
	h.want(h.ensure("name=keel-user"), true, "")
	h.want(h.ensure("name=keel-tool"), true, "")
	h.want(h.ensure("name=keel-tool"), false, "")
	h.want(h.ensure("name=keel-user ensure=absent"), true, "")
	h.sh("apt-get -y autoremove")
	h.want(h.ensure("name=keel-tool"), false, "")
}

// The index lists version 1, and the mirror has only version 2.
func aptStaleIndex(h *installed) {
	// With file:, apt would read the mirror's index in place.
	h.sh("rm -f " + listsFile + `
		publish keel-stale 1; sed -i s/file:/copy:/ /etc/apt/sources.list; rm -f /var/lib/apt/lists/_srv*; apt-get -qq update
		rm /srv/repo/keel-stale_1.deb
		publish keel-stale 2; sed -i s/file:/copy:/ /etc/apt/sources.list`)
	if got := h.sh("apt-cache policy keel-stale"); !strings.Contains(got, "Candidate: 1-1") {
		h.Fatalf("the index is not stale:\n%s", got)
	}
	h.want(h.ensure("name=keel-stale"), true, "")
	if got := h.status("keel-stale"); got != "ii 2-1" {
		h.Errorf("dpkg status %q", got)
	}
}
