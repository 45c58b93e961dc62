package freebsd

import (
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

const mediaDir = "/srv/media"

func (p *usedPool) mountMedia() error {
	p.must(os.MkdirAll(p.root+mediaDir, 0o755))

	return p.Mounts.Mount(p.ctx, mediaDir, "/"+webRoot, "/media", false)
}

func TestMount_waitsForTheDatasetOfAHostPath(t *testing.T) {
	for _, tt := range []struct {
		name  string
		has   properties
		waits bool
	}{
		{"at the path", properties{"mountpoint": mediaDir}, true},
		{"above it", properties{"mountpoint": "/srv", "canmount": "noauto"}, true},
		{"in it", properties{"mountpoint": mediaDir + "/photos"}, true},
		{"beside it", properties{"mountpoint": "/srv/med"}, false},
		{"only a parent", properties{"mountpoint": "/srv", "canmount": "off"}, false},
		{"of a jail", properties{"mountpoint": "/srv", "jailed": "on"}, false},
		{"a boot environment", properties{"mountpoint": "/", "canmount": "noauto"}, false},
	} {
		p := newUsedPool(t)
		p.datasets["tank/away"] = &fakeDataset{unmounted: true, properties: tt.has}

		if err := p.mountMedia(); (err != nil) != tt.waits {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

func TestMount_refusesAPathWithAMountInIt(t *testing.T) {
	p := newUsedPool(t)

	p.mounts = [][3]string{{"tank/photos", mediaDir + "/photos", "zfs"}}
	p.refused(p.mountMedia(), "would be empty in the jail")

	p.mounts = [][3]string{{"tank/media@daily", mediaDir + "/.zfs/snapshot/daily", "zfs"}}
	p.must(p.mountMedia())

	p.zfs("create", "-p", webVolume+"/wal")
	p.refused(p.state(), "contains the dataset")
}

func TestMount_keepsRestrictions(t *testing.T) {
	p := newUsedPool(t)
	p.mounts = [][3]string{{"tank/srv", "/srv", "zfs\trw,noexec,nosuid,nfsv4acls"}}
	p.must(p.mountMedia())

	if got := p.mounts[1][2]; got != "nullfs\tnoexec,nosuid,rw" {
		t.Errorf("got %q", got)
	}
}

func TestList_noticesALaterMountAtAHostPath(t *testing.T) {
	for later, want := range map[string]string{
		"/srv":               driver.Replaced,
		mediaDir + "/photos": driver.Replaced,
		"/srv/other":         mediaDir,
	} {
		p := newUsedPool(t)
		p.must(p.mountMedia())
		p.mounts = append(p.mounts, [3]string{"tank/later", later, "zfs"})

		list, err := p.Mounts.List(p.ctx)
		p.must(err)

		if got := list[len(list)-2].Source; got != want {
			t.Errorf("after a mount at %s, the source is %s", later, got)
		}
	}
}
