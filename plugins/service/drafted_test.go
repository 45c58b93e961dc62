package service

import (
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

func TestObserveDrafted(t *testing.T) {
	for _, tt := range []struct {
		text   string
		dropIn string
		want   string
	}{
		{"[Install]", "", ""},
		{"[Service]", "", staticNote},
		{"[Service]", "[Install]", ""},
		{"Type=oneshot\n[Install]", "", oneshotNote},
		{"Type=oneshot\n[Install]", "RemainAfterExit=yes", ""},
	} {
		draft := host.NewDraft(contract.Call(t, t.TempDir(), nil, nil).Files)
		draft.Stage(persistent+"/a@.service", host.Fingerprint{Mode: 0o644}, []byte(tt.text))
		draft.Stage(persistent+"/a@1.service.d/b.conf", host.Fingerprint{Mode: 0o644}, []byte(tt.dropIn))

		want := desired{unit: "a@1.service"}
		manager := systemdManager{running: true}

		found := manager.observeDrafted(draft.View(), draftedUnit(draft.View(), want.unit), want)
		if got := found[enabled].Note + found[active].Note; got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestAwaitsGenerator(t *testing.T) {
	root := t.TempDir()
	contract.Files(
		"etc/init.d/legacy", "",
		"etc/containers/systemd/web.container", "",
		"etc/fstab", "/dev/sdb /srv/my-data ext4 defaults 0 2\n",
	)(t, root)

	files := contract.Call(t, root, nil, nil).Files

	for _, tt := range []struct {
		unit   string
		starts bool
		want   bool
	}{
		{"legacy.service", true, true},
		{"legacy.service", false, false},
		{"web.service", true, true},
		{"typo.service", true, false},
		{`srv-my\x2ddata.mount`, true, true},
		{`srv-my\x2ddata.timer`, true, false},
		{"srv.mount", true, false},
	} {
		declared := desired{unit: tt.unit, settings: map[string]bool{active: tt.starts}}

		if got := awaitsGenerator(files, declared); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
