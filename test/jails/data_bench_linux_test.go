package jails

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/parts"
)

// volumeDirectory is where the volume data is on its host.
const volumeDirectory = "/var/db/keel/data/volumes+data/fs"

// awaitRestic waits for the look at the repository that follows a backup.
const awaitRestic = "timeout 7 sh -c 'until pgrep -x restic; do sleep 0.1; done' && pidwait -x restic || :"

// seconds returns how long a script takes.
func (h host) seconds(script string) float64 {
	h.Helper()

	return h.number("began=$(date +%s%N)\n{\n"+script+"\n} >/dev/null 2>&1\necho $(($(date +%s%N) - began))") / 1e9
}

// onFileSystem measures on a host with XFS, or with the file system of the temporary directory. Its repository is 20 ms away.
func onFileSystem(b *testing.B, name string, measure func(*testing.B, host, *restServer)) {
	if name == "xfs" {
		b.Setenv("TMPDIR", parts.MountXFS(b, 20<<30)) // only a new benchmark puts its directories there
	}

	b.Run(name, func(b *testing.B) {
		node := boot(b)

		repository := bootForDumps(b, node, 20*time.Millisecond)
		if name == "xfs" {
			node.sh("test $(stat -fc %T /var/db/keel/data) = xfs")
		}

		measure(b, node, repository)
	})
}

// BenchmarkBackup compares keel volume backup and restore with restic on the files themselves. They take turns, and
// have a repository each. Both restores include writing the files to the disk.
//
// The aims are 1.2 times restic's time, and twice its number of requests.
func BenchmarkBackup(b *testing.B) { onFileSystem(b, "xfs", measureBackups) }

func measureBackups(b *testing.B, node host, repository *restServer) {
	plain := repository.variables("plain")

	node.sh("keel image import base/busybox /images/busybox.tar.gz")
	node.sh(node.declare("store", "exec sleep 1d", "volumes: [{name: data, mountPath: /data, backup: {secret: backups, every: 24h}}]") + " --wait")
	node.sh("keel volume backup data")

	// Both get the same parameters, and the key of each takes as long to derive.
	node.must(os.CopyFS(repository.dir+"/plain", os.DirFS(repository.dir+"/keel")))

	const (
		large = "openssl enc -aes-128-ctr -pbkdf2 -k x </dev/zero 2>/dev/null | head -c 1G | split -b 16M"
		small = "for i in $(seq 200); do mkdir $i; head -c 400K /dev/urandom | split -b 4K - $i/; done"
	)

	// A reflink does not share the page cache of its original.
	for _, content := range []struct {
		name, script string
		cached       bool
	}{{"1GiB-cached", large, true}, {"20000files-cached", small, true}, {"1GiB-disk", large, false}, {"20000files-disk", small, false}} {
		b.Run(content.name, func(b *testing.B) {
			const rounds = 4

			samples := map[string][]float64{}

			// The requests of Keel include the look at the repository that follows a backup.
			measure := func(name, script, afterwards string) {
				before := repository.requests.Load()
				samples[name+"-s"] = append(samples[name+"-s"], node.seconds(script))

				node.sh(afterwards + "\nsync -f /var/db/keel")
				samples[name+"-requests"] = append(samples[name+"-requests"], float64(repository.requests.Load()-before))
			}

			for round := range rounds {
				node.sh("cd " + volumeDirectory + "; rm -rf ./*; " + content.script + "; sync -f .")

				backups := [][3]string{
					{"backup-restic", plain + "restic backup " + volumeDirectory},
					{"reflinks", "cp -a --reflink " + volumeDirectory + " /var/db/keel/plain; rm -r /var/db/keel/plain"},
					{"backup-keel", "keel volume backup data", awaitRestic},
				}

				// The later one finds less free memory.
				if round%2 == 1 {
					slices.Reverse(backups)
				}

				for _, backup := range backups {
					if !content.cached {
						node.must(filepath.WalkDir(node.Root()+volumeDirectory, evict))
					}

					measure(backup[0], backup[1], backup[2])
				}

				latest := node.sh("keel volume backups data | awk 'END { print $1 }'")

				measure("restore-restic", plain+"restic restore latest --target /var/db/keel/plain; sync -f /var/db/keel", "rm -r /var/db/keel/plain")
				measure("restore-keel", "keel volume restore data --yes "+latest, "rm -r /var/db/keel/data/snapshots/*")

				// The repositories are in memory.
				for _, name := range []string{"plain", "keel"} {
					node.sh(repository.variables(name) + "restic forget --keep-last 1 --group-by '' --prune")
				}
			}

			b.Logf("backups: Keel %.1f s, restic %.1f s", samples["backup-keel-s"], samples["backup-restic-s"])

			withReflinks := median(samples["backup-restic-s"]) + median(samples["reflinks-s"])
			b.ReportMetric(median(samples["backup-keel-s"])/withReflinks, "backup-s/cp+restic")

			for _, job := range []string{"backup", "restore"} {
				for _, unit := range []string{"-s", "-requests"} {
					keel := median(samples[job+"-keel"+unit])

					b.ReportMetric(keel, job+unit)
					b.ReportMetric(keel/median(samples[job+"-restic"+unit]), job+unit+"/restic")
				}
			}
		})
	}
}

// evict drops a file from the page cache.
func evict(path string, _ fs.DirEntry, _ error) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}

	return errors.Join(unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED), file.Close())
}

// BenchmarkBackupStall compares the longest transaction of pgbench during a backup of 2 GiB with the time that cp needs
// for the volume, until the copy is on the disk. pgbench asks for 100 transactions a second. The result is the median
// of three backups.
//
// With reflinks or a dump, the aim is less than a twentieth of the time of cp.
func BenchmarkBackupStall(b *testing.B) {
	onFileSystem(b, "default", func(b *testing.B, node host, _ *restServer) { measureStalls(b, node, "dump", "files") })
	onFileSystem(b, "xfs", func(b *testing.B, node host, _ *restServer) { measureStalls(b, node, "files") })
}

func measureStalls(b *testing.B, node host, kinds ...string) {
	const (
		data   = "/var/db/keel/data/volumes+postgres-data/fs"
		rounds = 3
	)

	node.write("/root/example.yaml", node.read("docs/examples/dumps/postgres.yaml"))
	node.sh("sed /verifyEvery/d example.yaml >dump.yaml; sed '/ dump:/,/psql/d' dump.yaml >files.yaml")
	node.sh("keel apply -f files.yaml --wait; keel volume backup postgres-data")

	pgbench := "env PGDATABASE=postgres PGPASSWORD=change-me /usr/lib/postgresql/*/bin/pgbench -U postgres -h " +
		node.sh("keel get jails postgres -o yaml | sed -n 's/^address: //p'")

	node.sh(pgbench + " -iq -s 72; keel exec postgres -- psql -c checkpoint; sync")
	b.ReportMetric(node.number("du -sm "+data+" | cut -f1"), "MiB")

	copying := 1000 * node.seconds("cp -a --reflink=never "+data+" /var/db/keel/copy; sync")
	b.ReportMetric(copying, "copy-ms")

	node.sh("rm -r /var/db/keel/copy; sync")

	// SIGALRM ends pgbench as its time limit does. Its log has the latency in microseconds, and the part of that which the
	// transaction has waited in pgbench for earlier ones.
	stallDuring := func(script string) float64 {
		return node.number(`rm -f pgbench_log.*; `+pgbench+` -n -c 2 -R 100 -T 1000 -l >/dev/null &
			until test -s pgbench_log.$!; do kill -0 $!; done
			`+script+` >/dev/null; kill -ALRM $!; wait $!
			awk '{ print $3 - $7 }' pgbench_log.* | sort -n | tail -1`) / 1000
	}

	b.ReportMetric(stallDuring("sleep 10"), "idle-stall-ms")

	for _, kind := range kinds {
		node.sh("keel apply --wait -f " + kind + ".yaml")

		var stalls []float64
		for range rounds {
			stalls = append(stalls, stallDuring("keel volume backup postgres-data"))
		}

		b.Logf("%s: stalls of %.0f ms", kind, stalls)
		b.ReportMetric(median(stalls), kind+"-stall-ms")
		b.ReportMetric(median(stalls)/copying, kind+"-stall/copy")
	}
}

// BenchmarkLibraryBackup compares the backup of an unchanged library with restic on the files themselves. It also
// measures how much the host writes to its disk meanwhile, as a share of the library's size.
//
// The aims are 1.3 times restic's time, and a share of 5 %.
func BenchmarkLibraryBackup(b *testing.B) {
	onFileSystem(b, "default", func(b *testing.B, node host, repository *restServer) {
		const (
			rounds    = 5
			sizeInMiB = 500

			// The kernel adds the counters of a child to those of its parent when the child ends.
			written = "awk '/^write_bytes/ { print $2 }' /proc/$(systemctl show -P MainPID keel-jail-agent)/io"
		)

		node.sh("keel image import base/busybox /images/busybox.tar.gz")
		node.sh(node.declare("store", "exec sleep 1d",
			"volumes: [{name: data, mountPath: /data, library: true, backup: {secret: backups, every: 24h}}]") + " --wait")
		node.sh("keel volume backup data")
		node.must(os.CopyFS(repository.dir+"/plain", os.DirFS(repository.dir+"/keel")))

		plain := repository.variables("plain") + "restic backup " + volumeDirectory

		node.sh("cd " + volumeDirectory + "; for i in $(seq 50); do mkdir $i; head -c 10M /dev/urandom | split -b 100K - $i/; done; sync -f .")
		node.sh(plain + "; keel volume backup data")

		var keel, restic []float64

		before := node.number(written)

		for range rounds {
			node.sh(awaitRestic)
			restic = append(restic, node.seconds(plain))
			keel = append(keel, node.seconds("keel volume backup data"))
		}

		b.Logf("Keel %.2f s, restic %.2f s", keel, restic)
		b.ReportMetric(median(keel)/median(restic), "backup-s/restic")
		b.ReportMetric(100*(node.number(written)-before)/rounds/(sizeInMiB<<20), "written-%")
	})
}

// unverified declares a backup that no verification disturbs.
const unverified = "backup: {secret: backups, every: 24h, verifyEvery: never}"

// BenchmarkLibraryRestore compares the restore of an empty library of 1,000 MiB with restic, and measures the most
// memory that Keel's processes use together meanwhile. Both times include writing the files to the disk.
//
// The aims are 1.1 times restic's time, and 300 MiB beside restic's own memory.
func BenchmarkLibraryRestore(b *testing.B) {
	onFileSystem(b, "default", func(b *testing.B, node host, repository *restServer) {
		const (
			rounds = 5

			// It runs during both restores, because it takes some time itself.
			watchRSS = `(while sleep 0.5; do ps -o rss= -C keel,exe | awk '{ sum += $1 } END { print sum }'; done >>rss) >/dev/null 2>&1 &
				trap "kill $!" EXIT` + "\n"
		)

		node.sh("keel image import base/busybox /images/busybox.tar.gz")
		node.sh(node.declare("store", "exec sleep 1d", "volumes: [{name: data, mountPath: /data, library: true, "+unverified+"}]") + " --wait")
		node.sh("cd " + volumeDirectory + "; for i in $(seq 50); do mkdir $i; head -c 20M /dev/urandom | split -b 1M - $i/; done")

		latest := node.sh("keel volume backup data | awk '{ print $3 }'")
		plain := repository.variables("keel") + "restic restore " + latest + " --target " + volumeDirectory

		node.sh(awaitRestic)

		restore := func(script string) float64 {
			node.sh("rm -r " + volumeDirectory + "/*; sync -f /var/db/keel")
			defer node.prints("find "+volumeDirectory+" -type f -size 1048576c | wc -l", "^1000$")

			return node.seconds(watchRSS + script + "; sync -f /var/db/keel")
		}

		var keel, restic []float64

		for range rounds {
			restic = append(restic, restore(plain))
			keel = append(keel, restore("keel volume restore data --yes "+latest))
		}

		b.Logf("Keel %.2f s, restic %.2f s", keel, restic)
		b.ReportMetric(median(keel)/median(restic), "restore-s/restic")
		b.ReportMetric(node.number("sort -n rss | tail -1")/1024, "keel-MiB")
	})
}

// BenchmarkProjectBackup compares the backups of two empty volumes, of which one belongs to an unchanged Compose project.
//
// The aim is 1.1 times the backup without a project.
func BenchmarkProjectBackup(b *testing.B) {
	const rounds = 7

	l := startLoss(b)
	node := l.boot()
	l.declareGallery(node)

	node.write("/srv/app/compose.yaml", `services: {web: {image: localhost/gallery:1, command: [sleep, 1d], volumes: [data:/data, "./motd:/etc/motd:ro"]}}`)
	node.write("/srv/app/compose.override.yaml", l.restSecret()+"volumes: {data: {x-keel: {"+unverified+"}}}")
	node.sh(inProject + "keel compose up -d --wait; keel volume backup app-data")
	node.sh(l.rest.variables("keel") + "restic snapshots | grep keel-key=project-")

	node.sh("echo '" + l.rest.secret("keel") + "' | keel apply -f -; keel image import base/busybox /images/busybox.tar.gz")
	node.sh(node.declare("plain", "exec sleep 1d", "volumes: [{name: plain, mountPath: /data, "+unverified+"}]") + " --wait")
	node.sh("keel volume backup plain")

	var with, without []float64

	for range rounds {
		node.sh(awaitRestic)
		with = append(with, node.seconds("keel volume backup app-data"))

		node.sh(awaitRestic)
		without = append(without, node.seconds("keel volume backup plain"))
	}

	b.Logf("with a project %.2f s, without %.2f s", with, without)
	b.ReportMetric(median(with)/median(without), "backup-s/without-project")
}
