package packages

import "testing"

func TestDnf_choosesVersionsAsDnfDoes(t *testing.T) {
	t.Parallel()

	r := inARoot()[1]
	root, run := r.boot(t)
	h := &installed{T: t, root: root, run: run, packages: r.packages}

	expect := func(params, name, want string) {
		t.Helper()
		h.want(h.ensure(params), true, "")

		if got := h.sh("cat /usr/share/" + name + "/version"); got != want+"\n" {
			t.Errorf("%s: got version %s", params, got)
		}
	}

	// A repository with a lower priority has the newest versions.
	h.sh(`publish keel-tool 9; publish keel-series 1.9; publish keel-series 2.9; mv /srv/repo /srv/other
		publish keel-tool 1; publish keel-old 1; publish keel-pinned 1.1; publish keel-series 1.1; publish keel-series 2.1
		printf '[other]\nname=other\ngpgcheck=0\npriority=200\nbaseurl=file:///srv/other\n' >/etc/yum.repos.d/other.repo
		echo metadata_expire=0 >>/etc/yum.repos.d/test.repo; dnf -q makecache`)
	expect("name=keel-tool", "keel-tool", "1")
	expect("name=keel-series version=2.*", "keel-series", "2.1")
	expect("name=keel-series version=1.*", "keel-series", "1.1")
	expect("name=keel-series version=1.9-1", "keel-series", "1.9")

	// The expired cache lists versions that the mirror has dropped.
	h.sh("rm /srv/repo/keel-old-1.rpm; publish keel-old 2")
	expect("name=keel-old", "keel-old", "2")

	h.sh("rm /srv/repo/keel-pinned-1.1.rpm; publish keel-pinned 1.2")
	expect("name=keel-pinned version=1.*", "keel-pinned", "1.2")

	h.sh("publish keel-tool 2; rm -f " + listsFile)
	expect("name=keel-tool ensure=latest", "keel-tool", "2")
}
