package hosts

import "testing"

// This is the attack of plugins/all with the real mount program, and with a real user.
func TestPaths_againstALocalUser(t *testing.T) {
	h := bootHost(t)
	h.must(`useradd mallory
mkdir -p /srv/shop/data /srv/shop/uploads /etc/vault && chown -R mallory /srv/shop
mkdir -m 700 /srv/shop/private && touch /srv/shop/private/key
chgrp adm /var/log && chmod 775 /var/log`)

	apply := func(name, resource string) string {
		return "apply -f " + h.declare(name, "{resources: ["+resource+"]}")
	}
	tmpfs := func(path string) string {
		return "{type: mount, params: {path: " + path + ", source: tmpfs, fstype: tmpfs, hideContent: 'true'}}"
	}

	h.must("runuser -u mallory -- sh -ec 'rmdir /srv/shop/data; ln -s /etc/vault /srv/shop/data'")
	h.expect(apply("data", tmpfs("/srv/shop/data")), 16, "cannot safely use /srv/shop/data")
	h.must("! findmnt /etc/vault && ! grep /srv/shop /etc/fstab")

	for _, path := range []string{"/srv/cache", "/var/log/audit", "/tmp/cache"} {
		h.expect(apply("cache", tmpfs(path)), 0)
		h.must("findmnt " + path)
		h.expect("undo", 0)
		h.must("! findmnt " + path)
	}

	h.expect(apply("uploads", "{type: directory, params: {path: /srv/shop/uploads, owner: root, mode: '0700'}}"), 0)
	h.must("runuser -u mallory -- sh -ec 'cd /srv/shop; mv uploads old; mv private uploads'")
	h.expect("undo --force", 16, "it is not the same file that Keel changed")
	h.must("! runuser -u mallory -- ls /srv/shop/uploads")

	// After a reboot, the right directory still has its identity.
	h.must("cd /srv/shop && mv uploads private && mv old uploads")
	h.reboot()
	h.expect("undo", 0)
	h.must("runuser -u mallory -- ls /srv/shop/uploads")
}

// The next boot would follow the user's symlink, although Keel itself mounts nothing.
func TestPaths_noRevertRestoresARedirectedFstabEntry(t *testing.T) {
	h := bootHost(t)
	h.must(`useradd mallory
mkdir -p /srv/shop/m /etc/vault && chown mallory /srv/shop
echo 'tmpfs /srv/shop/m tmpfs mode=1777 0 0' >>/etc/fstab`)

	h.expect("apply -f "+h.declare("x", "{prune: true, resources: [{type: mount, params: {path: /srv/shop/m, ensure: absent}}]}"), 0)
	h.must("runuser -u mallory -- sh -ec 'rmdir /srv/shop/m; ln -s /etc/vault /srv/shop/m'")

	h.expect("undo --force", 16, "cannot safely use /srv/shop/m")
	h.expect("node prune x", 0, "cannot safely use /srv/shop/m")
	h.must("! grep '^tmpfs /srv/shop/m' /etc/fstab")
}
