package database

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestReadServer_trustsOnlyTheRulesThatPostgreSQLHasLoaded(t *testing.T) {
	const rule = "host replication all 192.0.2.0/24 md5\n"

	for _, tt := range []struct{ rules, errors, changed, want string }{
		{rule, "0", "f", "allowed_from 192.0.2.0/24"},
		{rule, "1", "f", "the server rejects"},
		{rule, "0", "t", "changed after the server loaded it"},
		{rule + "include more.conf\n", "0", "f", "includes other files"},
		{rule + "nonsense\n", "0", "f", "line 2"},
	} {
		root := appliancetest.Tree{"usr/lib/postgresql/15/bin/postgres": "", "hba": tt.rules}.Write(t)
		h := appliancetest.HostAt(t, root, appliancetest.Outputs{
			"is_in_recovery":   "f\t0\t5432\n",
			"wal_receiver":     "",
			"primary_conninfo": "\n",
			"hba_file_rules":   "/hba\t" + tt.errors + "\t" + tt.changed + "\tpostgres\n",
			"ss -lntH":         "",
		})

		if got := appliancetest.FormatReadings(root, ReadServer(t.Context(), h)); !strings.Contains(got, tt.want) {
			t.Errorf("want %q, got:\n%s", tt.want, got)
		}
	}
}
