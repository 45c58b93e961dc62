package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// realPackages defines the shell function "rebuild NAME SUFFIX [SCRIPT]". It offers the installed version of a real
// package again, with a suffix in its version. The script may damage the files in $next.
const realPackages = `
rebuild() {
	if [ ! -e /srv/originals/$1 ]; then
		mkdir -p /srv/originals/$1/DEBIAN
		dpkg -L $1 | sed -n 's,^/,./,p' | tar -C / --no-recursion --ignore-failed-read -T - -c 2>/dev/null | tar -C /srv/originals/$1 -xp
		for file in $(dpkg-query --control-path $1); do cp $file /srv/originals/$1/DEBIAN/${file##*.}; done
		dpkg-query -W -f '${Conffiles}\n' $1 | awk 'NF == 2 { print $1 }' >/srv/originals/$1/DEBIAN/conffiles
		dpkg-query -W -f '${Version}' $1 >/srv/originals/$1.version
	fi
	cp -a /srv/originals/$1 $next; rm -f $next/DEBIAN/md5sums
	eval "${3:-}"
	architecture=$(dpkg --print-architecture) offer $1 "$(cat /srv/originals/$1.version)+$2" "Depends: $(dpkg-query -W -f '${Depends}' $1)"
}
`

// A patchDay is what Debian publishes in one month.
type patchDay struct {
	// broken, if set, offers updates that Keel must roll back. fixed offers their successors, and all other updates.
	broken string
	fixed  string
}

// patchDays returns a cycle of updates. %[1]d is the number of the month.
func patchDays() []patchDay {
	const (
		database = "suite=test-security rebuild postgresql-17 %[1]d.1"
		library  = "suite=test-security rebuild libpcre2-8-0 %[1]d.1"
	)

	return []patchDay{
		{
			broken: `suite=test-security rebuild postgresql-17 %[1]d.0 'cp /usr/bin/false $next/usr/lib/postgresql/17/bin/postgres'`,
			fixed:  database,
		},
		{fixed: library + "; suite=test-security offer sync %[1]d.0.0; offer sync 99.0.0"},
		{broken: "suite=test-security library 1.0.%[1]d0 /etc/hostname", fixed: "suite=test-security library 1.0.%[1]d1"},
		{broken: "suite=test-security engine 1.0.%[1]d0 'sleep 2; exit 1'", fixed: "suite=test-security engine 1.0.%[1]d1; " + library},
		{fixed: "offer tool 1.%[1]d"},
		{broken: "postinst='systemctl stop db' engine 1.0.%[1]d0", fixed: "suite=test-security engine 1.0.%[1]d1; " + database},
	}
}

// TestSoakPatching patches a host each month: for two years with KEEL_SOAK=1, and otherwise for three months. Its twin runs
// unattended-upgrades, and gets only the updates that work. After each month, and after each reboot, a client must find
// all services working, Keel must have every version that the twin has installed, and /boot may hold three kernels.
func TestSoakPatching(t *testing.T) {
	t.Parallel()

	months := 3
	if os.Getenv("KEEL_SOAK") != "" {
		months = 24
	}

	const (
		functions = kernelPackages + realPackages
		client    = "curl -fs localhost && su postgres -c 'psql -Atc \"table orders\"' | grep -x boat && systemctl is-active db && systemctl is-active site"
		saveBoot  = "rm -rf /srv/boot; cp -a /boot /srv/boot"
		mountBoot = "mount -t tmpfs -o size=4500k tmpfs /boot; cp -a /srv/boot/. /boot" // with room for four kernels
		versions  = "dpkg-query -W postgresql-17 libpcre2-8-0 libdemo engine sync linux-image-test"
	)

	h := bootRoot(t, "patching-root")
	twin := bootRoot(t, "patching-root")

	for _, each := range []*host{h, twin} {
		each.patching(functions + `echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast
			engine 1.0.0; library 1.0.0; offer tool 1.0; offer sync 0.1.0; suite=test-security kernel 0
			install_now engine libdemo tool sync linux-image-test; unit db ExecStart=engine; client site
			echo '# edited' >>/etc/nginx/nginx.conf`)
		each.await(`su postgres -c "psql -c \"create table orders as select 'boat' item\""`)
	}

	h.write("/etc/keel/keel.yaml", "apply: {stability-window: 1s}")
	h.must(saveBoot + "; " + mountBoot)

	for month := 1; month <= months; month++ {
		day := patchDays()[(month-1)%len(patchDays())]
		apply := "apply" + h.packages(fmt.Sprintf("upgrade: month-%d", month), "")

		publish := func(on *host, script string) {
			on.patching(functions + fmt.Sprintf(script+"; suite=test-security kernel %[1]d", month))
		}

		if day.broken != "" {
			publish(h, day.broken)
			t.Log(h.expect(apply, 16, "rolled back"))
			h.await(client)
		}

		publish(h, day.fixed)
		t.Log(h.expect(apply, 0))
		h.await(client)

		publish(twin, day.fixed)
		twin.patching(unattendedUpgrade)

		if got, want := h.must(versions), twin.must(versions); got != want {
			t.Fatalf("month %d: Keel has\n%sbut unattended-upgrades has\n%s", month, got, want)
		}

		if kernels := strings.Fields(h.must("ls /boot | grep vmlinuz")); len(kernels) > 3 {
			t.Fatalf("month %d: /boot has no room for %s", month, kernels)
		}

		h.must(saveBoot)
		h.reboot()
		h.must(mountBoot)
		h.await(client)
		h.expectAdministrator()
		h.expect("status", 0)
	}
}

// unattendedUpgrade runs unattended-upgrades with the security suite as its only allowed origin, which it recognizes by
// a Release file.
const unattendedUpgrade = `
(cd /srv/mirror/test-security
printf 'Origin: Test\nSuite: test-security\nLabel: Test-Security\nDate: %s\nSHA256:\n %s %s Packages\n' \
	"$(date -Ru)" $(sha256sum <Packages | cut -c-64) $(wc -c <Packages) >Release)
echo 'Unattended-Upgrade::Origins-Pattern { "label=Test-Security"; };' >/etc/apt/apt.conf.d/99test
refresh; unattended-upgrade || { tail -n 30 /var/log/unattended-upgrades/*.log; false; }`

// TestSoakPendingUpdates installs Debian's real pending updates on five new hosts with KEEL_SOAK=1, and otherwise an
// update of a real library on one. It uses the default timings, and none may be rolled back.
func TestSoakPendingUpdates(t *testing.T) {
	if os.Getenv("KEEL_SOAK") == "" {
		h := bootForPatching(t, realPackages+"rm /etc/keel/keel.yaml; rebuild libpcre2-8-0 1; refresh")
		h.expect("apply"+h.packages("upgrade: a", ""), 0, "restarted ", "ssh.service")
		h.expectAdministrator()

		return
	}

	for round := range 5 {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			h := bootRoot(t, "updates-root")
			h.must("rm /etc/keel/keel.yaml")

			t.Log(h.expect("apply"+h.packages("upgrade: a", ""), 0, "upgraded"))
			h.must("! apt-get --simulate upgrade | grep ^Inst && curl -fs localhost && mariadb -e 'select 1'")
			h.expectAdministrator()
		})
	}
}
