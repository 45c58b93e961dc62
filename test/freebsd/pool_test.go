//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"strings"
	"testing"
)

const (
	replicate = "sh replicate.sh"
	ownKey    = "-o encryption=on -o keyformat=passphrase -o keylocation=file:///root/pool.key -o pbkdf2iters=100000"

	volumeDataset = "zroot/keel/volumes/files"
	volumeDir     = "/" + volumeDataset

	keeperCommand = `command: [/bin/sleep, "10000"]`
	applyKeeper   = "keel apply -f keeper.yaml --wait"
	hasItsRow     = "jexec keel-keeper grep -x row /data/rows"
)

// startKeeper starts the jail keeper, with a row in the volume files. That has a key of its own.
func (h host) startKeeper(volumeFields string) {
	h.Helper()

	h.run("zfs create -p zroot/keel/volumes; zfs create " + ownKey + " " + volumeDataset)

	h.Cleanup(func() {
		h.run(replicate + " stop; service keel_jail_agent restart")
		h.eventually("keel volume rm files --yes || ! zfs list " + volumeDataset)
	})

	h.jail("keeper", "image: base/system, "+keeperCommand+`,
		volumes: [{name: files, mountPath: /data, size: 1G`+volumeFields+`}]`)
	h.run(applyKeeper + "; jexec keel-keeper sh -c 'echo row >/data/rows; fsync /data/rows'")
}

func (h host) snapshot() string {
	h.Helper()

	return strings.Fields(h.run("keel volume snapshot files"))[2]
}

// failUpdate tries a version of keeper that runs a script and then fails. Afterwards, it applies the good one again.
func (h host) failUpdate(script string) {
	h.Helper()

	const trial = `updateTrial: {progressDeadlineSeconds: 120}, readinessProbe: {exec: {command: ["false"]}}`

	bad := fmt.Sprintf("command: [/bin/sh, -c, %q], %s", script+"; exit 1", trial)
	h.write("bad.yaml", []byte(strings.Replace(h.run("cat keeper.yaml"), keeperCommand, bad, 1)))

	h.fails("keel apply -f bad.yaml --wait --timeout 10m", "rolled back with its data")
	h.run(applyKeeper)
}

// keeperWaits requires that the jail is down for a reason.
func (h host) keeperWaits(reason string) {
	h.Helper()

	h.eventually("keel get jails keeper -o json 2>&1 | grep '" + reason + "'")
	h.fails("jls -j keel-keeper", "not found")
}

func TestPool_lockedAtBoot(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	t.Log("the boot environment is also older than Keel's first start")
	h.afterwards("sysrc zfskeys_enable=YES; zfs load-key -r zroot/keel")
	h.restart("sysrc zfskeys_enable=NO; rm /var/db/keel; shutdown -r now")
	h.keeperWaits("run zfs load-key zroot/keel$")

	h.run("zfs load-key zroot/keel")
	h.keeperWaits("run zfs load-key " + volumeDataset)
	h.fails("keel diff -f keeper.yaml", "is locked")

	h.run("zfs load-key " + volumeDataset)
	h.eventually(hasItsRow)

	h.run("zfs mount -a; keel delete jail keeper --wait; " + applyKeeper + "; " + hasItsRow)
}

func TestPool_olderBootEnvironment(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	current := h.run("bectl list -H | awk '$2 ~ /N/ { print $1 }'")
	h.run("bectl create older")

	h.jail("added", "image: base/system, "+keeperCommand)
	h.run("keel apply -f added.yaml --wait; sed -i '' s/10000/20000/ keeper.yaml; " + applyKeeper)

	t.Cleanup(func() {
		h.restart("bectl activate " + current + "; shutdown -r now")
		h.eventually("keel get jails; bectl destroy -o older")
	})

	h.restart("bectl activate older; shutdown -r now")
	h.prints("df /", "/older")
	h.eventually("jls -j keel-added; pgrep -j keel-keeper -xf '/bin/sleep 20000'; " + hasItsRow)
}

func TestPool_updateFillsThePool(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	h.leaveFree(280 << 20) // with less, the update is not tried
	h.failUpdate("echo damaged >/data/rows; dd if=/dev/random of=/data/large bs=1m")

	h.run(hasItsRow)
	h.prints("ls "+volumeDir, `\Arows\z`)
}

// leaveFree reserves the rest of the pool for zroot/filler.
func (h host) leaveFree(bytes int) {
	h.afterwards("zfs destroy zroot/filler || :")
	h.run(fmt.Sprintf("zfs create -o reservation=$(($(zfs get -Hp -o value available zroot) - %d)) zroot/filler", bytes))
}

func TestPool_volumeIsElsewhere(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	for _, tt := range []struct {
		fault  string
		reason string
		remedy string
	}{
		{"zfs set mountpoint=/mnt %", "has the mountpoint /mnt", "zfs set mountpoint=/% %"},
		{"mount -t tmpfs tmpfs /zroot/keel/volumes", "instead of its dataset", "umount /zroot/keel/volumes"},
		{"zfs rename % zroot/away", "had data, and is missing", "zfs rename zroot/away %"},
		{"zfs rename % zroot/away; zfs create %", "another dataset", "zfs destroy %; zfs rename zroot/away %"},
	} {
		h.run("keel stop keeper; " + strings.ReplaceAll(tt.fault, "%", volumeDataset) + "; keel start keeper || :")
		h.keeperWaits(tt.reason)

		h.run(strings.ReplaceAll(tt.remedy, "%", volumeDataset))
		h.eventually(hasItsRow)
	}
}

func TestPool_hostPathIsADataset(t *testing.T) {
	h := hosts(t, 1)[0]

	h.afterwards("zfs destroy -r zroot/media")
	h.run("zfs create " + ownKey + ` -o mountpoint=/srv/media -o exec=off zroot/media
		echo row >/srv/media/rows; cp /bin/echo /srv/media`)

	h.jail("keeper", "image: base/system, "+keeperCommand+", volumes: [{name: media, hostPath: /srv/media, mountPath: /data}]")
	h.run(applyKeeper)
	h.fails("jexec keel-keeper /data/echo", "Permission denied")

	h.run("zfs create zroot/media/photos")
	h.fails("keel diff -f keeper.yaml", "outdatedMount")

	h.run("keel stop keeper; keel start keeper || :")
	h.keeperWaits("would be empty in the jail")

	h.run("keel stop keeper; zfs destroy zroot/media/photos; zfs unmount -u zroot/media; keel start keeper || :")
	h.keeperWaits("run zfs mount -l zroot/media")

	h.run("zfs mount -l zroot/media")
	h.eventually(hasItsRow)
}

func TestPool_restoreKeepsTheDataset(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	const files = "cd " + volumeDir + `
		find -s . -name .zfs -prune -o -exec stat -f '%N %p %u %g %l %Fm %Sf %Y' {} +
		md5 large shared/*; getfacl shared shared/*; getextattr user note rows; getextattr system note rows
		lsextattr user large; getextattr user note quiet`

	const dataset = "zfs get -H guid,encryptionroot,aclmode,refquota " + volumeDataset + "; zfs allow " + volumeDataset

	h.run("zfs allow www send " + volumeDataset + "; cd " + volumeDir + `
		dd if=/dev/random of=large bs=1m count=8; truncate -s 100g sparse; mkfifo fifo; ln -s /etc link
		mkdir shared; chmod 2770 shared; setfacl -a 0 user:www:rwx:fd:allow shared
		echo text >shared/a; ln shared/a shared/b; chown www shared/a; chflags schg shared/a
		setextattr user note one rows; setextattr system note two rows
		zfs set aclmode=restricted snapdir=visible xattr=dir ` + volumeDataset + `
		touch quiet; setextattr user note old quiet`)

	before := h.run(files + "; " + dataset)
	snapshot := h.snapshot()
	h.run(replicate)

	h.run("cd " + volumeDir + `; chflags -R 0 shared; rm -r shared fifo link rows sparse; setextattr user note new quiet
		echo damage 1<>large; setextattr user extra x large; mkdir link; touch link/a; chflags -R schg link large`)
	h.run(replicate + "; keel volume restore files --yes " + snapshot)

	if after := h.run(files + "; " + dataset); after != before {
		t.Errorf("got\n%s\nwant\n%s", after, before)
	}

	h.run("test $(zfs get -Hp -o value written " + volumeDataset + ") -lt 2000000; " + replicate)
	h.eventually(hasItsRow)

	t.Log("an import, which the job meets halfway")
	h.run(`mkdir -p imported; echo imported >imported/rows; dd if=/dev/random of=imported/large bs=1m count=1
		tar -cf imported.tar -C imported .
		staged() { zfs list -Hr -o encryptionroot,name zroot/keel | grep _staged; }
		{ head -c 500000 imported.tar; until staged >staged; do sleep 1; done; ` + replicate + ` >&2; tail -c +500001 imported.tar; } |
			keel volume import files - --replace`)
	h.prints("cat staged", `\A`+volumeDataset+`\s`)
	h.prints("ls "+volumeDir+" | grep -v .zfs; "+replicate, `\Alarge\nrows\z`)

	h.run("keel delete jail keeper --wait")
	h.fails("keel volume rm files --yes", "is not Keel's")
	h.prints("keel volume snapshots files", snapshot)
}

func TestPool_restoreMeetsAPowerCutAndAFullPool(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")

	const checksum = "cat " + volumeDir + "/* | md5"

	before := h.run("for n in $(seq 40); do dd if=/dev/random of=" + volumeDir + "/$n bs=1m count=1 status=none; done; " + checksum)
	restore := "keel volume restore files --yes " + h.snapshot()
	h.run("rm " + volumeDir + "/*; zpool sync")

	h.leaveFree(20 << 20)
	h.fails(restore, "not enough space")
	h.prints("zfs destroy zroot/filler; ls "+volumeDir, `\A\z`)

	h.restart("daemon -f timeout 300 " + restore + `
		timeout 300 sh -c 'until test -e ` + volumeDir + `/10; do :; done'
		pkill -STOP -f 'jail-file-worke[r]'; zpool sync; ls ` + volumeDir + ` >halfway; fsync halfway; reboot -nq`)
	h.run("test -s halfway; ! grep rows halfway")

	h.eventually("jls -j keel-keeper")
	h.prints(checksum, before)
}

func TestPool_busyVolumeKeepsItsSnapshots(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")
	snapshot := h.snapshot()

	h.run("keel delete jail keeper --wait")
	h.run("cd " + volumeDir + "; echo damaged >rows; daemon -f -p /root/inside.pid sleep 3600")

	h.fails("keel volume rm files --yes", "a process uses it")
	h.run("pkill -F inside.pid")

	h.run("keel volume restore files --yes " + snapshot)
	h.prints("cat "+volumeDir+"/rows", `\Arow\z`)
}

func TestPool_oldRootHoldsUpNoNewOne(t *testing.T) {
	h := hosts(t, 1)[0]
	h.startKeeper("")
	h.afterwards("rm -f /zroot/keel/base/system/patch; pkill -xf 'sleep 3600' || :")

	const recreate = applyKeeper + " --recreate"

	h.prints(recreate, "unchanged")

	for _, holder := range []string{
		"zfs snapshot ${root#/}@nightly; daemon -f -p inside.pid sh -c \"cd $root; exec sleep 3600\"",
		"zfs snapshot ${root#/}@sent; daemon -f sh -c \"zfs send ${root#/}@sent | sleep 3600\"",
		replicate,
	} {
		h.run("root=$(jls -j keel-keeper path); " + holder + "; uuidgen >/zroot/keel/base/system/patch")
		h.fails("keel diff -f keeper.yaml", "the image has changed")
		h.run(recreate + "; cmp /zroot/keel/base/system/patch $(jls -j keel-keeper path)/patch; keel diff -f keeper.yaml")
	}

	h.prints("zfs list -r -t snapshot zroot/keel/jails", "@nightly")

	h.run("pkill -xf 'sleep 3600'; keel delete jail keeper --wait; " + replicate + "; " + replicate + " stop")
	h.eventually("! zfs list -r zroot/keel/jails | grep keeper")
}

func TestPool_backupKeepsLinksAndIsConfined(t *testing.T) {
	h := hosts(t, 1)[0]
	h.enableBackups()
	h.run("keel apply -f secret.yaml")
	h.afterwards("keel delete secret backups")
	h.startKeeper(", backup: {secret: backups, every: 1h}")

	// A restic that is misled could do the same.
	h.afterwards("mv /usr/local/bin/restic.real /usr/local/bin/restic")
	h.run(`touch /etc/ssl/server.key; cd /usr/local/bin; cp restic restic.real
		printf '%s\n' '#!/bin/sh' 'test ! -e /etc/ssl/server.key && test -d /etc/ssl/certs || exit 1' \
			'test -e /root || test -e /etc/master.passwd || test -w /bin || exec restic.real "$@"' 'exit 1' >new
		chmod +x new; mv new restic`)

	h.run("cd " + volumeDir + "; ln rows link; mkfifo fifo; setextattr user note top .")
	backup := h.backUp()

	h.run("cd " + volumeDir + "; rm *; rmextattr user note .; keel volume restore files --yes " + backup)
	h.run("cd " + volumeDir + "; test rows -ef link; test -p fifo; getextattr user note .")
	h.eventually(hasItsRow + "; ! mount -v | grep keel-sandboxes")
}

// backUp waits for a scheduled backup that is under way.
func (h host) backUp() string {
	h.Helper()
	h.eventually("keel volume backup files >backup")

	return strings.Fields(h.run("cat backup"))[2]
}
