//go:build freebsd_vm

package freebsd

import "testing"

// The script fetches from a URL, so that it uses FreeBSD's fetch on a host without curl.
func TestInstallScript(t *testing.T) {
	const install = "sh -s -- --from file:///root <install.sh"

	h := hosts(t, 1)[0]
	h.upload("../../tools/release/install.sh", "install.sh")
	h.run(`file=keel-freebsd-$(uname -m).pkg; test -e $file || ln keel-freebsd-amd64.pkg $file; echo "0 $file" >SHA256SUMS`)
	h.fails(install, "does not match SHA256SUMS")

	h.run("sha256sum keel-freebsd-*.pkg >SHA256SUMS")
	h.prints(install, `Installed .* as /usr/local/bin/keel\.\n.*pkg delete keel$`)
	h.eventually("keel get jails")
}
