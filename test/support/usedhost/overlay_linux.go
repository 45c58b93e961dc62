package usedhost

import (
	"embed"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// An Overlay names a script in the directory overlays, whose first comment describes it.
type Overlay string

// The overlays. Those for sshd need Admin or RootLogin first.
const (
	Admin         Overlay = "admin"
	RootLogin     Overlay = "root-login"
	SSHAllowUsers Overlay = "ssh-allow-users"
	SSHNoPAM      Overlay = "ssh-no-pam"
	SSHIPv4       Overlay = "ssh-ipv4"
	SSHSocket     Overlay = "ssh-socket"
	Hosts         Overlay = "hosts"
	Mail          Overlay = "mail"
	MariaDB       Overlay = "mariadb"
	MonitWeb      Overlay = "monit-web"
	OtherFirewall Overlay = "other-firewall"
)

//go:embed overlays/*.sh
var scripts embed.FS

// Prepare puts overlays on a host, in order. They admit the observer's key and relay mail to it.
func (o *Observer) Prepare(t testing.TB, h *machine.Host, overlays ...Overlay) {
	t.Helper()

	for _, overlay := range overlays {
		script, err := scripts.ReadFile("overlays/" + string(overlay) + ".sh")
		if err != nil {
			t.Fatal(err)
		}

		h.Exec(t, "env", "KEY="+o.Key(), "RELAY="+ObserverAddress, "sh", "-ec", string(script))
	}
}
