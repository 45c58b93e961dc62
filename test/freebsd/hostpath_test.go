//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"strings"
	"testing"
)

// The agent compares each mount with its source, which must not refuse an honest one.
func TestHostPath_isMountedFromEachFileSystem(t *testing.T) {
	h := hosts(t, 1)[0]

	h.afterwards("umount /srv/paths/tmpfs /srv/paths/ufs /srv/paths/nullfs; mdconfig -d -u 77; " +
		"zfs destroy zroot/paths; rm -r /srv/paths")
	h.run(`mkdir -p /srv/paths; cd /srv/paths
		mkdir plain tmpfs ufs nullfs original
		zfs create -o mountpoint=/srv/paths/dataset zroot/paths
		mount -t tmpfs tmpfs tmpfs
		mdmfs -s 8m md77 ufs
		mount -t nullfs original nullfs
		mkdir ufs/below`)

	var volumes []string

	sources := []string{"plain", "dataset", "tmpfs", "ufs", "ufs/below", "nullfs"}
	h.run("cd /srv/paths; for dir in " + strings.Join(sources, " ") + "; do echo $dir >$dir/name; done")

	for i, source := range sources {
		volumes = append(volumes,
			fmt.Sprintf(`{name: dir%d, hostPath: /srv/paths/%s, mountPath: /mnt/dir%[1]d}`, i, source),
			fmt.Sprintf(`{name: file%d, hostPath: /srv/paths/%s/name, mountPath: /mnt/file%[1]d, readOnly: true}`, i, source))
	}

	h.jail("paths", `image: base/system, command: [/bin/sleep, "10000"], volumes: [`+strings.Join(volumes, ", ")+"]")

	const read = "jexec keel-paths sh -c 'cat /mnt/dir*/name /mnt/file*'"
	want := `\A(` + strings.Join(sources, `\n`) + `\n?){2}\z`

	h.run("keel apply -f paths.yaml --wait")
	h.prints(read, want)

	h.run("service keel_jail_agent restart")
	h.eventually("keel diff -f paths.yaml")
	h.run("keel restart paths --wait")
	h.prints(read, want)
}

// A wrapper around mount_nullfs(8) wins the race that a jail with access to the parent directory could try.
func TestHostPath_isNotSwappedDuringTheMount(t *testing.T) {
	h := hosts(t, 1)[0]

	h.run("mkdir -p /srv/swapped/data; echo row >/srv/swapped/data/rows; mv /sbin/mount_nullfs /sbin/mount_nullfs.saved")
	h.afterwards("mv /sbin/mount_nullfs.saved /sbin/mount_nullfs; rm -r /srv/swapped")

	// The kernel records the path that it is given, so the wrapper leaves no trace in the mount table.
	h.write("/sbin/mount_nullfs", []byte(`#!/bin/sh
test -e /srv/swapped/attack || exec /sbin/mount_nullfs.saved "$@"
cd /srv/swapped; mv data away; mv other data
/sbin/mount_nullfs.saved "$@"
mv data other; mv away data
`))
	h.run("chmod +x /sbin/mount_nullfs; mkdir /srv/swapped/other; touch /srv/swapped/attack")

	h.jail("keeper", "image: base/system, "+keeperCommand+", volumes: [{name: data, hostPath: /srv/swapped/data, mountPath: /data}]")
	h.run("keel apply -f keeper.yaml || :")
	h.keeperWaits("/srv/swapped/data has been replaced")

	h.run("rm /srv/swapped/attack")
	h.eventually(hasItsRow)
}
