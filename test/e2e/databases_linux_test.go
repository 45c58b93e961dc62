package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// A pair is two hosts with a cable between them, 192.0.2.1 and 192.0.2.2, for a primary
// and its replica.
type pair struct {
	*testing.T
	hosts [2]*machine.Host
}

const primary, replica = 0, 1

func newPair(t *testing.T) pair {
	program, err := os.ReadFile(filepath.Join(keel(t), "keel"))
	if err != nil {
		t.Fatal(err)
	}
	p := pair{T: t}
	for i, name := range []string{"db1", "db2"} {
		p.hosts[i] = machine.Boot(t, machine.Options{Name: name, Root: "services-root", Prepare: func(root string) error {
			return os.WriteFile(filepath.Join(root, "usr/bin/keel"), program, 0o755)
		}})
	}
	sw := machine.NewSwitch(t, "192.0.2.254/24")
	sw.Attach(t, p.hosts[primary], "192.0.2.1/24")
	sw.Attach(t, p.hosts[replica], "192.0.2.2/24")
	return p
}

// both runs a script on each host, where $i is 1 or 2.
func (p pair) both(script string) {
	p.Helper()
	for i, host := range p.hosts {
		host.Exec(p.T, "sh", "-ec", "i="+string(rune('1'+i))+"\n"+script)
	}
}

// only leaves a single database server installed.
func (p pair) only(binary string) {
	p.Helper()
	p.both(`for f in /usr/sbin/mysqld /usr/sbin/mariadbd /usr/bin/redis-server /usr/lib/postgresql/*/bin/postgres*; do
		f=${f%.off}
		case $f in
		*/` + binary + `) [ ! -e $f.off ] || mv $f.off $f ;;
		*) [ ! -e $f ] || mv $f $f.off ;;
		esac
	done`)
}

// expectDiff checks the first declared line of "keel diff" about a server that is not the same.
func (p pair) expectDiff(host int, server, want string) {
	p.Helper()
	got := p.hosts[host].Exec(p.T, "sh", "-c", "printf 'version: 1\ndatabase: {server: {"+server+"}}\n' >/spec.yaml; keel diff --spec /spec.yaml --only database.server || true")
	other := slices.DeleteFunc(strings.Split(got, "\n"), func(line string) bool {
		return !strings.HasPrefix(line, "database.server.") || strings.Contains(line, ": same (") || strings.Contains(line, ": not declared (")
	})
	ok := len(other) == 0 && strings.Contains(got, "; no drift")
	if want != "" {
		ok = len(other) > 0 && strings.HasPrefix(other[0], "database.server."+want)
	}
	if !ok {
		p.Errorf("got\n%s\nwant %q", got, want)
	}
}

// hangs stops all processes of a server on the primary host, starts "keel diff" there, and
// returns when its client waits for the server. The returned function checks the result.
func (p pair) hangs(engine, binary, client string) (check func()) {
	p.Helper()
	host, unit := p.hosts[primary], "diff-"+engine
	host.Exec(p.T, "sh", "-ec", "kill -STOP $(pidof "+binary+")\nprintf 'version: 1\ndatabase: {server: {engine: "+engine+", role: primary}}\n' >/"+unit+`.yaml
		systemd-run --quiet --unit=`+unit+" sh -c 'keel diff --spec /"+unit+".yaml --only database.server.role >/"+unit+"; echo $? >>/"+unit+"'")
	awaitOutput(p.T, host, client+" waits", "{ pidof "+client+" >/dev/null || test -s /"+unit+"; } && echo yes", "yes")
	return func() {
		p.Helper()
		awaitOutput(p.T, host, unit+" ends", "tail -n 1 /"+unit, "13")
		if got := host.Exec(p.T, "cat", "/"+unit); !strings.Contains(got, "\ndatabase.server.role: unknown (declared primary; ") || !strings.Contains(got, " timed out after 15s") {
			p.Errorf("%s hangs, and keel prints\n%s", engine, got)
		}
	}
}

// checkRoundTrip checks that a host is the same as the document that inspect writes there.
func (p pair) checkRoundTrip() {
	p.Helper()
	p.both("keel inspect >/inspected.yaml 2>/report || [ $? = 13 ]; grep -q '^database:' /inspected.yaml; keel diff --spec /inspected.yaml >/diff || { cat /report /diff >&2; exit 1; }")
}

// TestDiff_databases compares real servers with documents.
func TestDiff_databases(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	const sent = "awk '/^Tcp: [0-9]/ {print $6} /^Udp: [0-9]/ {print $5}' /proc/net/snmp" // connections and datagrams
	before := p.hosts[primary].Exec(t, "sh", "-c", sent)
	p.hosts[primary].Exec(t, "sh", "-c", "printf 'version: 1\ninstance: {fqdn: db1.example.org}\n' >/spec.yaml; keel diff --spec /spec.yaml || test $? = 13 && keel inspect || test $? = 13")
	if after := p.hosts[primary].Exec(t, "sh", "-c", sent); len(strings.Fields(before)) != 2 || after != before {
		t.Errorf("keel talked to another machine: %q became %q", before, after)
	}
	const from = "replication: {primary: {host: 192.0.2.1}}"

	p.only("mariadbd")
	p.both(`printf "[mysqld]\nbind-address=192.0.2.$i\nserver-id=$i\nlog-bin=bin\nread-only=$((i - 1))\n" >/etc/mysql/mariadb.conf.d/99-test.cnf
		systemctl start mariadb`)
	p.hosts[primary].Exec(t, "mariadb", "-e", "GRANT ALL ON *.* TO admin@'%' IDENTIFIED BY 'x'") // not a replica
	p.expectDiff(primary, "engine: mariadb, role: standalone, listen: [192.0.2.1]", "")
	p.hosts[primary].Exec(t, "mariadb", "-e", "CREATE USER rep@'192.0.2.%' IDENTIFIED BY 'x'; GRANT REPLICATION SLAVE ON *.* TO rep@'192.0.2.%'")
	p.hosts[replica].Exec(t, "mariadb", "-e", "CHANGE MASTER 'named' TO master_host='192.0.2.1', master_user='rep', master_password='x', master_use_gtid=slave_pos; START SLAVE 'named'")
	awaitOutput(t, p.hosts[replica], "MariaDB replicates", "mariadb -e 'SELECT count(*) FROM mysql.user WHERE user = \"rep\"' -N", "1")
	p.expectDiff(primary, "engine: mariadb, role: primary, listen: [192.0.2.1], replication: {allowed_from: [192.0.2.0/24]}", "")
	p.expectDiff(replica, "engine: mariadb, role: replica, listen: [192.0.2.2], "+from, "")
	p.checkRoundTrip()
	p.hosts[replica].Exec(t, "mariadb", "-e", "SET GLOBAL read_only = 0")
	p.expectDiff(replica, "engine: mariadb, role: replica, "+from, "read_only: drift (declared true, observed false; the server is a replica")
	p.hosts[replica].Exec(t, "sh", "-ec", "sed -i /read-only/d /etc/mysql/mariadb.conf.d/99-test.cnf; keel spec apply --system-only --spec /spec.yaml; systemctl restart mariadb")
	p.expectDiff(replica, "engine: mariadb, role: replica, "+from, "")
	p.hosts[replica].Exec(t, "mariadb", "-e", "STOP SLAVE 'named'; RESET SLAVE 'named' ALL")
	p.expectDiff(replica, "engine: mariadb, role: replica, "+from, "role: drift (declared replica, observed primary; never correct this automatically")
	// Apply neither demotes the server nor makes it writable.
	appliance{p.hosts[replica]}.expect(t, specApply+" --spec /spec.yaml || { mariadb -Ne 'SHOW ALL REPLICAS STATUS; SELECT @@read_only'; exit 1; }", 1, "role: not corrected", " unknown\n1\n")
	hung := []func(){p.hangs("mariadb", "mariadbd", "mariadb")}
	p.hosts[replica].Exec(t, "systemctl", "stop", "mariadb")
	p.expectDiff(replica, "engine: mariadb, role: primary", "engine: unknown")

	p.only("redis-server")
	p.both(`printf "bind 192.0.2.$i 127.0.0.1\nport 638$i\nprotected-mode no\ndaemonize yes\n" >/etc/redis/redis.conf
		[ $i = 1 ] || echo "replicaof 192.0.2.1 6381" >>/etc/redis/redis.conf
		redis-server /etc/redis/redis.conf`)
	awaitOutput(t, p.hosts[replica], "Redis replicates", "redis-cli -p 6382 INFO replication | grep -c master_link_status:up", "1")
	p.expectDiff(primary, "engine: redis, role: primary, listen: [192.0.2.1, 127.0.0.1]", "")
	p.expectDiff(replica, "engine: redis, role: replica, replication: {primary: {host: 192.0.2.1, port: 6381}}", "")
	p.checkRoundTrip()
	p.hosts[replica].Exec(t, "redis-cli", "-p", "6382", "REPLICAOF", "NO", "ONE")
	p.expectDiff(replica, "engine: redis, role: replica, "+from, "role: drift (declared replica, observed standalone)")
	hung = append(hung, p.hangs("redis", "redis-server", "redis-cli"))

	p.only("postgres")
	p.both(`cd /etc/postgresql/*/main
		echo "listen_addresses = '192.0.2.$i'" >>postgresql.conf
		echo "host replication all 192.0.2.0/24 trust" >>pg_hba.conf`)
	p.hosts[primary].Exec(t, "sh", "-ec", "pg_ctlcluster $(pg_lsclusters -h | cut -d' ' -f1) main start")
	p.hosts[replica].Exec(t, "sh", "-ec", `version=$(pg_lsclusters -h | cut -d' ' -f1)
		data=/var/lib/postgresql/$version/main
		rm -r $data
		runuser -u postgres -- pg_basebackup -h 192.0.2.1 -D $data -R -c fast
		pg_ctlcluster $version main start`)
	p.expectDiff(primary, "engine: postgresql, role: primary, listen: [192.0.2.1], replication: {allowed_from: [192.0.2.0/24]}", "")
	p.expectDiff(replica, "engine: postgresql, role: replica, listen: [192.0.2.2], "+from, "")
	p.checkRoundTrip()
	p.hosts[replica].Exec(t, "runuser", "-u", "postgres", "--", "psql", "-c", "SELECT pg_promote()")
	p.expectDiff(replica, "engine: postgresql, role: replica, "+from, "role: drift (declared replica, observed primary; never correct this automatically")
	for _, check := range append(hung, p.hangs("postgresql", "postgres", "psql")) {
		check()
	}
}
