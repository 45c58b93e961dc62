package kubernetes

import (
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// offerPatches installs a kernel and a kubelet, and offers newer ones and the updater as Debian's security archive does.
// Like a real kernel, they run the hooks in /etc/kernel.
const offerPatches = `cd /srv/updater; mkdir -p pkg/DEBIAN /etc/kernel/postinst.d
printf '#!/bin/sh\nrun-parts /etc/kernel/postinst.d\n' >pkg/DEBIAN/postinst; chmod +x pkg/DEBIAN/postinst
for version in 1 2; do for name in kubelet linux-image-test; do
	printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' $name $version >pkg/DEBIAN/control
	dpkg-deb -b pkg $name-$version.deb
done; done
dpkg -i kubelet-1.deb linux-image-test-1.deb
for deb in *.deb; do
	dpkg-deb -f $deb
	printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' $deb $(wc -c <$deb) $(sha256sum <$deb | cut -c-64)
done >Packages
. /etc/os-release
printf 'Origin: Debian\nLabel: Debian-Security\nCodename: %s-security\nDate: %s\nSHA256:\n %s %s Packages\n' \
	$VERSION_CODENAME "$(date -Ru)" $(sha256sum <Packages | cut -c-64) $(wc -c <Packages) >Release
echo 'deb [trusted=yes] copy:/srv/updater ./' >/etc/apt/sources.list
systemctl stop apt-daily.timer apt-daily-upgrade.timer
apt-get update`

// TestUpdater checks that the updater of the guide asks for the reboot that TestLifecycle carries out.
func TestUpdater(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "packages-root")

	h := machine.Boot(t, machine.Options{Root: "packages-root", Links: map[string]string{"/usr/bin/keel": parts.Keel(t) + "/keel"}})
	h.Exec(t, "sh", "-euc", offerPatches)

	h.Exec(t, "sh", "-euc", `echo "$0" | keel apply -f -`, codeBlocks(t, patchingGuide, "Use the distribution's updater instead", "yaml"))
	h.Exec(t, "test", "!", "-e", "/run/reboot-required")

	h.Exec(t, "systemctl", "start", "apt-daily-upgrade.service")

	expectMatch(t, h.Exec(t, "dpkg-query", "-W", "kubelet", "linux-image-test"), "^kubelet\t1\nlinux-image-test\t2$")
	h.Exec(t, "test", "-e", "/run/reboot-required")
}
