package database

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadDatabaseServer(t *testing.T) {
	const at = "database.server"
	appliancetest.RunReaderCases(t, ReadServer, []appliancetest.ReaderCase{
		{"none, only the client", appliancetest.Tree{"etc/mysql/my.cnf": ""}, ""},
		{"offline", appliancetest.Tree{"usr/bin/redis-server": "", "etc/redis/redis.conf": "masterauth hunter2\nreplicaof 192.0.2.1 6380\n"},
			at + " ? redis is installed (ROOT/usr/bin/redis-server), but its role is unknown: redis-cli INFO replication not run: the root is not the live system\n"},
		{"two SQL servers", appliancetest.Tree{"usr/sbin/mysqld": "", "usr/lib/postgresql/15/bin/postgres": ""}, at + " ? more than one database server is installed: ROOT/usr/sbin/mysqld, ROOT/usr/lib/postgresql/15/bin/postgres\n"},
	})
}

func TestReadDatabaseServer_live(t *testing.T) {
	const at = "database.server"
	const sockets = "LISTEN 0 80 127.0.0.1:3306 0.0.0.0:*\nLISTEN 0 80 [::1]:3306 [::]:*\nLISTEN 0 80 *:5432 *:*\nLISTEN 0 80 *:6379 *:*\n"
	const noReadOnly = at + ".read_only ? the server does not report read_only\n"
	const noPrimary = ".replication.allowed_from ? only a primary has replicas, and the server's role is replica\n"
	for _, tt := range []struct {
		name, binary string
		run          appliancetest.Outputs
		want         string
	}{
		{"MariaDB, a primary", "usr/sbin/mariadbd", appliancetest.Outputs{
			"REPLICAS STATUS": "", "REPLICA HOSTS": "", "VARIABLES": "Variable_name\tValue\nport\t3306\nwsrep_on\tOFF\n",
			"mysql.user": "Host\nlocalhost\n127.0.0.1\n::1\n192.0.2.%\n10.0.0.0/255.0.0.0\n2001:db8:5::/64\n2001:db8:5:%\n", "ss -lntH": sockets,
		}, at + ".engine mariadb\n" + at + ".role primary\n" + at + ".listen 127.0.0.1, ::1\n" + at + ".replication.primary ? only a replica has a primary, and the server's role is primary\n" +
			at + ".replication.allowed_from 192.0.2.%, 10.0.0.0/8, 2001:db8:5:%\n" + noReadOnly},
		{"MariaDB, a replica", "usr/sbin/mariadbd", appliancetest.Outputs{
			"REPLICAS STATUS": "*************************** 1. row ***************************\n  Master_Host: 2001:db8::1\n  Master_Port: 3307\n  Last_IO_Error: x: hunter2\n",
			"REPLICA HOSTS":   "", "VARIABLES": "Variable_name\tValue\nport\t3306\n", "mysql.user": "", "ss -lntH": sockets,
		}, at + ".engine mariadb\n" + at + ".role replica\n" + at + ".listen 127.0.0.1, ::1\n" + at + ".replication.primary.host 2001:db8::1\n" + at + ".replication.primary.port 3307\n" + at + noPrimary + noReadOnly},
		{"MariaDB, stopped", "usr/sbin/mariadbd", appliancetest.Outputs{"ss -lntH": ""},
			at + " ? mariadb is installed (ROOT/usr/sbin/mariadbd), but its role is unknown: mariadb --batch --execute SHOW ALL REPLICAS STATUS\\G exited 1\n"},
		{"PostgreSQL, standalone", "usr/lib/postgresql/15/bin/postgres", appliancetest.Outputs{"is_in_recovery": "f\t0\t5432\n", "wal_receiver": "", "current_setting('primary_conninfo')": "\n", "hba_file_rules": "/hba\t0\tf\tpostgres\n", "ss -lntH": sockets},
			at + ".engine postgresql\n" + at + ".role standalone\n" + at + ".listen ::\n" + at + ".replication.primary ? only a replica has a primary, and the server's role is standalone\n" + at + ".replication.allowed_from ? only a primary has replicas, and the server's role is standalone\n"},
		{"PostgreSQL, a replica", "usr/lib/postgresql/15/bin/postgres", appliancetest.Outputs{
			"is_in_recovery": "t\t0\t5432\n", "wal_receiver": "user=rep password='hunter2 host=x' host=192.0.2.1 port=5433\n", "current_setting('primary_conninfo')": "host=gone\n", "hba_file_rules": "/hba\t0\tf\tpostgres\n", "ss -lntH": sockets,
		}, at + ".engine postgresql\n" + at + ".role replica\n" + at + ".listen ::\n" + at + ".replication.primary.host 192.0.2.1\n" + at + ".replication.primary.port 5433\n" + at + noPrimary},
		{"Redis, with a password", "usr/bin/redis-server", appliancetest.Outputs{"INFO": "NOAUTH Authentication required.\n", "ss -lntH": sockets},
			at + " ? redis is installed (ROOT/usr/bin/redis-server), but its role is unknown: redis-cli INFO replication reports no known role\n"},
		{"Redis, a truncated response", "usr/bin/redis-server", appliancetest.Outputs{"INFO replication": "role:master\r\nconn", "INFO": "x:0\n", "ss -lntH": sockets},
			at + " ? redis is installed (ROOT/usr/bin/redis-server), but its role is unknown: redis-cli INFO lacks connected_slaves or cluster_enabled\n"},
		{"Redis, a primary", "usr/bin/redis-server", appliancetest.Outputs{"INFO replication": "# Replication\r\nrole:master\r\nconnected_slaves:1\r\n", "INFO cluster": "cluster_enabled:0\r\n", "INFO server": "tcp_port:6379\r\n", "ss -lntH": sockets},
			at + ".engine redis\n" + at + ".role primary\n" + at + ".listen ::\n" + at + ".replication.primary ? only a replica has a primary, and the server's role is primary\n" + at + ".replication.allowed_from ? Redis has no list of clients that may replicate\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := appliancetest.Tree{tt.binary: "", "hba": "host replication all 127.0.0.1/32 md5\n"}.Write(t)
			if diff := cmp.Diff(tt.want, appliancetest.FormatReadings(root, ReadServer(t.Context(), appliancetest.HostAt(t, root, tt.run)))); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

// TestReadDatabaseServer_brokenCommands: broken output makes values unknown, and never
// other ones.
func TestReadDatabaseServer_brokenCommands(t *testing.T) {
	const mariadb, postgres, redis = "usr/sbin/mariadbd", "usr/lib/postgresql/15/bin/postgres", "usr/bin/redis-server"
	const variables = "Variable_name\tValue\nport\t3306\nread_only\tOFF\nwsrep_on\tOFF\n"
	for _, tt := range []struct {
		binary string
		appliancetest.Outputs
	}{
		{mariadb, appliancetest.Outputs{"REPLICAS STATUS": "", "REPLICA HOSTS": "", "VARIABLES": variables, "mysql.user": "", "ss -lntH": ""}},
		{mariadb, appliancetest.Outputs{"REPLICAS STATUS": "", "REPLICA HOSTS": "Server_id\tHost\n2\tx\n", "VARIABLES": variables, "mysql.user": "Host\n192.0.2.%\n", "ss -lntH": ""}},
		{postgres, appliancetest.Outputs{"is_in_recovery": "f\t0\t5432\n", "wal_receiver": "", "current_setting('primary_conninfo')": "\n", "hba_file_rules": "/hba\t0\tf\tpostgres\n", "ss -lntH": ""}},
		{redis, appliancetest.Outputs{"INFO replication": "role:slave\nmaster_host:192.0.2.1\nmaster_port:6379\n", "INFO cluster": "cluster_enabled:0\n", "INFO server": "tcp_port:6379\n", "ss -lntH": ""}},
		{mariadb, appliancetest.Outputs{
			"REPLICAS STATUS": "*** 1. row ***\n  Master_Host: 192.0.2.1\n  Master_Port: 3306\n", "REPLICA HOSTS": "",
			"VARIABLES": "Variable_name\tValue\nport\t3306\nread_only\tON\nwsrep_on\tOFF\n", "mysql.user": "Host\n192.0.2.%\n", "ss -lntH": "LISTEN 0 80 [::1]:3306 [::]:*\n",
		}},
		{postgres, appliancetest.Outputs{
			"is_in_recovery": "t\t0\t5432\n", "wal_receiver": "host=192.0.2.1\n", "current_setting('primary_conninfo')": "host=192.0.2.1\n", "hba_file_rules": "/hba\t0\tf\tpostgres\n", "ss -lntH": "LISTEN 0 80 [::1]:5432 [::]:*\n",
		}},
		{redis, appliancetest.Outputs{
			"INFO replication": "role:master\nconnected_slaves:0\n", "INFO cluster": "cluster_enabled:0\n", "INFO server": "tcp_port:6379\n", "ss -lntH": "LISTEN 0 80 [::1]:6379 [::]:*\n",
		}},
	} {
		root := appliancetest.Tree{tt.binary: "", "hba": "host replication all 127.0.0.1/32 md5\n"}.Write(t)
		right := map[string]string{}
		read := func(run command.Runner) (values []observe.Reading) {
			return ReadServer(t.Context(), appliancetest.HostAt(t, root, run))
		}
		for _, r := range read(tt.Outputs) {
			right[r.Path.String()] = drift.Text(drift.Canon(r.Value))
		}
		for what := range tt.Outputs {
			for how, with := range appliancetest.Faults() {
				for _, r := range read(appliancetest.FaultyRunner{Outputs: tt.Outputs, Command: what, Fault: with}) {
					if _, unknown := r.Value.(drift.Unknown); !unknown && drift.Text(drift.Canon(r.Value)) != right[r.Path.String()] {
						t.Errorf("%s: %q %s: %s is %v, was %s", tt.binary, what, how, r.Path, r.Value, right[r.Path.String()])
					}
				}
			}
		}
	}
}

func TestReadDatabaseClient(t *testing.T) {
	const at = "database.client"
	const replicas = at + ".replicas ? no supported application configures read replicas\n"
	appliancetest.RunReaderCases(t, ReadClient, []appliancetest.ReaderCase{
		{"WordPress", appliancetest.Tree{"var/www/wordpress/wp-config.php": "<?php\n// define('DB_HOST', 'old');\ndefine( 'DB_NAME', 'blog' );\ndefine(\"DB_USER\", \"wp\");\ndefine('DB_PASSWORD', 'hunter2');\ndefine('DB_HOST', '[::1]:3306');\n"},
			at + ".engine mariadb\n" + at + ".primary.host ::1\n" + at + ".primary.port 3306\n" + at + ".primary.name blog\n" + at + ".primary.user wp\n" + replicas},
		{"WordPress, old settings in comments", appliancetest.Tree{"var/www/wp-config.php": "<?php\n/* it's old:\ndefine('DB_HOST', '192.0.2.1');\n*/\n# define('DB_HOST', '192.0.2.2');\ndefine('WP_HOME', 'https://x/*');\n/**/ define('DB_HOST', '192.0.2.3'); /*\ndefine('DB_NAME', 'old');"},
			at + ".engine mariadb\n" + at + ".primary.host 192.0.2.3\n" + at + ".primary.port 3306\n" + replicas},
		{"WordPress, one server of several", appliancetest.Tree{"var/www/wp-config.php": "<?php\nif (getenv('STAGING')) {\n  define('DB_HOST', '192.0.2.1');\n} else {\n  define('DB_HOST', '192.0.2.2');\n}\n"},
			at + " ? ROOT/var/www/wp-config.php defines DB_HOST more than once\n"},
		{"a host name", appliancetest.Tree{"var/www/wp-config.php": "define('DB_HOST', 'db');"}, at + " ? ROOT/var/www/wp-config.php names the database host \"db\", but the spec requires an address\n"},
		{"from the environment", appliancetest.Tree{"var/www/wp-config.php": "define('DB_HOST', getenv('X'));"}, at + " ? ROOT/var/www/wp-config.php does not define DB_HOST as a string literal\n"},
		{"NodeBB", appliancetest.Tree{"opt/nodebb/config.json": `{"secret": "hunter2", "database": "redis", "redis": {"host": "192.0.2.1", "port": "6379", "password": "hunter2", "database": 0}}`},
			at + ".engine redis\n" + at + ".primary.host 192.0.2.1\n" + at + ".primary.port 6379\n" + at + ".primary.name 0\n" + replicas},
		{"NodeBB, broken", appliancetest.Tree{"opt/nodebb/config.json": `{"redis": {"password": hunter2`}, at + " ? ROOT/opt/nodebb/config.json is not valid JSON\n"},
	})
}

func TestReadDatabaseClient_withoutAnApplication(t *testing.T) {
	got := ReadClient(t.Context(), appliancetest.HostAt(t, t.TempDir(), nil))

	want := noReplicas()
	want.Unlisted = true

	if diff := cmp.Diff([]observe.Reading{want}, got); diff != "" {
		t.Error(diff)
	}
}
