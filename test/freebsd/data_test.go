//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"strings"
	"testing"
)

// A rowObserver stores numbered rows through a URL, and notes those that were acknowledged. It knows nothing
// of Keel.
type rowObserver struct {
	host

	client string // the command that runs the workload
	url    string
}

func (h host) observeRows(client, url string) rowObserver {
	h.Helper()

	h.write("rows.sh", fmt.Appendf(nil, `n=0
		while sleep 1; do
			n=$((n + 1))
			%s get %s/row/$n | grep -q stored && echo $n >>acknowledged
		done`, client, url))

	h.run(": >acknowledged; daemon -f -p rows.pid sh rows.sh")
	h.afterwards("pkill -F rows.pid || :")

	o := rowObserver{host: h, client: client, url: url}
	o.check()

	return o
}

// check waits for one more row, and requires all that were acknowledged.
func (o rowObserver) check() {
	o.Helper()

	o.eventually("test $(wc -l <acknowledged) -gt " + o.run("wc -l <acknowledged"))
	o.run("cp acknowledged expected; " + o.client + " get " + o.url + "/rows >found")
	o.prints("awk 'FILENAME == \"found\" { found[$1]; next } !($1 in found)' found expected", `\A\z`)
}

// expectOnly discards the rows that were acknowledged after those in a file.
func (o rowObserver) expectOnly(file string) { o.run("cp " + file + " acknowledged") }

// rowStore returns the fields of a jail that stores rows. Its probe notices damage.
func rowStore(command, backup string) string {
	return `image: base/system, command: ` + command + `, updateTrial: {progressDeadlineSeconds: 45},
		volumes: [{name: rows, mountPath: /data, size: 32M` + backup + `}],
		readinessProbe: {exec: {command: [sh, -c, "test ! -e /data/damaged && nc -z 127.0.0.1 80"]}, timeoutSeconds: 30}`
}

// enableBackups permits a repository on the host, and writes its Secret to secret.yaml.
func (h host) enableBackups() {
	h.run("command -v restic || pkg install -y restic")
	h.run("mkdir -p /var/backups/keel; sysrc keel_jail_agent_allow_backup_path=/var/backups/keel")
	h.afterwards("rm -r /var/backups/keel")
	h.run("service keel_jail_agent restart")
	h.eventually("keel get jails")

	h.write("secret.yaml", []byte(`{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
		stringData: {RESTIC_REPOSITORY: /var/backups/keel/rows, RESTIC_PASSWORD: example}}`))
}

func TestData_survivesARestoreAnUpdateAndTheLossOfItsVolume(t *testing.T) {
	h := hosts(t, 1)[0]

	h.enableBackups()
	h.run("keel apply -f secret.yaml")
	h.afterwards("while pgrep -qx restic; do sleep 1; done; keel volume rm rows --yes; keel delete secret backups")

	declare := func(command string) {
		h.jail("store", "network: {address: 10.77.0.200/22}, "+rowStore(command, ", backup: {secret: backups, every: 1h}"))
	}

	declare("[/bin/workload, rows, v1]")
	h.run("keel apply -f store.yaml --wait")
	observer := h.observeRows("./workload", "http://10.77.0.200")

	t.Log("a snapshot takes no space from its volume")
	h.run("keel exec store -- dd if=/dev/random of=/data/large bs=1m count=20; cp acknowledged captured")
	snapshot := strings.Fields(h.run("keel volume snapshot rows"))[2]
	h.run("keel exec store -- sh -c 'rm /data/large; sync; dd if=/dev/random of=/data/other bs=1m count=20; rm /data/other'")

	t.Log("a restore")
	h.prints("keel volume restore rows "+snapshot+" --yes", "the previous content is in snapshot")
	observer.expectOnly("captured")
	observer.check()
	h.run("keel exec store -- sh -c 'test ! -e /data/other && rm /data/large'")

	t.Log("an update that damages the data, and then accepts rows")
	declare(`[sh, -c, "rm /data/rows; touch /data/damaged; exec /bin/workload rows v2"]`)
	h.fails("keel apply -f store.yaml --wait --timeout 10m", "rolled back with its data")
	observer.check()

	t.Log("a good update")
	declare("[/bin/workload, rows, v3]")
	h.run("keel apply -f store.yaml --wait --timeout 10m")
	observer.check()
	h.prints("./workload get http://10.77.0.200", "v3")

	t.Log("the volume is destroyed")
	h.run("cp acknowledged captured; keel volume backup rows")
	h.prints("keel volume verify rows", "verified backup")
	h.run("keel delete jail store --wait; keel volume rm rows --yes")
	observer.expectOnly("captured")

	h.prints("keel volume restore rows --secret backups --take-over --yes", "restored rows from backup")
	h.run("keel apply -f store.yaml --wait")
	observer.check()
}

func TestData_importedEmptyVolumeGetsTheFilesOfItsImage(t *testing.T) {
	h := hosts(t, 1)[0]

	h.afterwards("keel volume rm scripts --yes")
	h.run("tar -cf - -T /dev/null | keel volume import scripts -")

	h.jail("filled", `image: base/system, command: [/bin/sleep, "10000"], volumes: [{name: scripts, mountPath: /etc/rc.d, size: 64M}]`)
	h.run("keel apply -f filled.yaml --wait; diff -r /zroot/keel/base/system/etc/rc.d /zroot/keel/volumes/scripts")
	h.prints("zfs list -Hr -t all -o name zroot/keel | grep scripts", `\Azroot/keel/volumes/scripts\z`)

	t.Log("it is filled only once")
	h.run("rm /zroot/keel/volumes/scripts/*; keel delete jail filled --wait; keel apply -f filled.yaml --wait")
	h.prints("jexec keel-filled ls /etc/rc.d", `\A\z`)
}
