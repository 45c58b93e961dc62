package system

import (
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestUndeliverable_aliasesThatPostfixDoesNotRead(t *testing.T) {
	root := appliancetest.Tree{"run/systemd/system": "directory", "usr/sbin/sendmail": "", "usr/sbin/postconf": ""}.Write(t)

	for tables, unknown := range map[string]bool{
		"hash:/etc/aliases, nis:mail.aliases": false,
		"hash:/etc/postfix/aliases":           true,
		"":                                    true,
	} {
		h := appliancetest.HostAt(t, root, appliancetest.Outputs{"postconf": "alias_maps = " + tables + "\n"})

		if _, problem := Undeliverable(t.Context(), h, "ops@example.org"); (problem != nil) != unknown {
			t.Errorf("%q: got %v", tables, problem)
		}
	}
}
