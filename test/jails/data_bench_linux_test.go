package jails

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/tlspu/keel/test/parts"
)

// volumeDirectory is where the volume of bootWithVolume is on its host.
const volumeDirectory = "/var/db/keel/data/volumes+data/fs"

// seconds returns how long a script takes.
func (h host) seconds(script string) float64 {
	h.Helper()

	return h.number("began=$(date +%s%N)\n{\n"+script+"\n} >/dev/null\necho $(($(date +%s%N) - began))") / 1e9
}

// onEachFileSystem runs a benchmark on the file system of the temporary directory, and on XFS with reflinks.
func onEachFileSystem(b *testing.B, measure func(*testing.B, host)) {
	keel := parts.Keel(b) + "/keel"
	run := func(b *testing.B) { measure(b, bootWithVolume(b, keel)) }

	b.Run("default", run)

	b.Setenv("TMPDIR", parts.MountXFS(b, 20<<30))
	b.Run("reflinks", run)
}

// bootWithVolume returns a host with a jail whose volume has 1 GiB in 64 files, and declares a backup.
func bootWithVolume(b *testing.B, keel string) host {
	parts.Need(b, "restic")

	restic, err := exec.LookPath("restic")
	if err != nil {
		b.Fatal(err)
	}

	node := bootWith(b, nil)
	node.install(keel)
	node.install(restic)

	node.write("/etc/keel/keel.yaml", "jail-agent: {allow-backup-path: [/srv], min-ready: 0s}")
	node.tutorial("Start the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz")

	node.write("/root/secret.yaml", `{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
		stringData: {RESTIC_REPOSITORY: /srv/keel, RESTIC_PASSWORD: example}}`)
	node.sh("keel apply -f secret.yaml")

	const volume = "volumes: [{name: data, mountPath: /data, backup: {secret: backups, every: 24h}}]"

	node.sh(node.declare("store", "sleep 1d", volume) + " --wait")
	node.sh("keel volume backup data")
	node.rewriteFiles(64)

	return node
}

// rewriteFiles gives some files of the volume new content, and returns when that is on the disk and no longer recent.
func (h host) rewriteFiles(count int) {
	h.sh(fmt.Sprintf(`for i in $(seq %d); do head -c 16M /dev/urandom >%s/$i; done; sync
		until test $(($(date +%%s) - $(stat -c %%Y %[2]s/%[1]d))) -gt 2; do :; done`, count, volumeDirectory))
}

// BenchmarkBackup compares keel volume backup with restic on the files themselves. They take turns, and have a
// repository each on the same disk.
func BenchmarkBackup(b *testing.B) {
	const (
		rounds = 3
		plain  = "HOME=/root TMPDIR=/tmp RESTIC_PASSWORD=example restic -r /srv/plain "
	)

	onEachFileSystem(b, func(b *testing.B, node host) {
		// Both repositories get the same parameters, and the key of each takes as long to derive.
		node.sh("cp -a /srv/keel /srv/plain; mv /srv/plain/snapshots /srv/unused; mkdir /srv/plain/snapshots")

		for _, change := range []struct {
			name  string
			files int
		}{{"all", 64}, {"tenth", 6}} {
			var keel, restic []float64

			for range rounds {
				node.rewriteFiles(change.files)

				keel = append(keel, node.seconds("keel volume backup data"))
				restic = append(restic, node.seconds(plain+"backup "+volumeDirectory))
			}

			b.ReportMetric(median(keel), change.name+"-keel-s")
			b.ReportMetric(median(restic), change.name+"-restic-s")
			b.ReportMetric(median(keel)/median(restic), change.name+"-keel/restic")
		}
	})
}

// BenchmarkSnapshotPause compares the pause of a jail with the time that cp needs for its volume, until the copy
// is on the disk. The jail keeps appending to a file.
func BenchmarkSnapshotPause(b *testing.B) {
	const rounds = 3

	pausePattern := regexp.MustCompile(`pause of (\d+) ms`)

	onEachFileSystem(b, func(b *testing.B, node host) {
		node.sh("systemd-run keel exec store -- sh -c 'while sleep 0.01; do date >>/data/log; done'")

		var pauses, copies []float64

		for range rounds {
			pause, err := strconv.ParseFloat(pausePattern.FindStringSubmatch(node.sh("keel volume snapshot data"))[1], 64)
			node.must(err)

			pauses = append(pauses, pause)
			copies = append(copies, 1000*node.seconds("cp -a --reflink=never "+volumeDirectory+" /var/db/keel/copy; sync"))

			node.sh("rm -r /var/db/keel/copy")
		}

		b.ReportMetric(median(pauses), "pause-ms")
		b.ReportMetric(median(copies), "copy-ms")
		b.ReportMetric(median(pauses)/median(copies), "pause/copy")
	})
}
