package tools_test

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestSimulate(t *testing.T) {
	for _, tt := range []struct {
		commands string
		entry    string // the start of a line of passwd or group
		want     bool
	}{
		{"useradd -- erin", "erin:x:1002:1002:", true},
		{"useradd -u 2000 -- fred; useradd -- erin", "erin:x:2001:2001:", true},
		{"groupadd -- web; useradd -- erin", "erin:x:1002:1003:", true},
		{"useradd -r -- mail; useradd -r -- news", "news:x:998:998:", true},
		{"useradd -g adm -- erin", "erin:x:1002:4:", true},
		{"userdel -- dana", "dana:", false},
		{"usermod -g dana -- ops; userdel -- dana", "dana:x:1001:", true},
		{"usermod -G dana -- ops; userdel -- dana", "dana:x:1001:ops", true},
	} {
		h := hosttest.New(t)
		draft := host.NewDraft(&h.Tree.View)

		for line := range strings.SplitSeq(tt.commands, ";") {
			h.Must(tools.Simulate(draft, strings.Fields(line)))
		}

		var entries string

		for _, file := range []string{"/etc/passwd", "/etc/group"} {
			text, err := draft.Read(file, 1<<20)
			h.Must(err)

			entries += string(text)
		}

		if got := strings.Contains(entries, "\n"+tt.entry); got != tt.want {
			t.Errorf("%s: has %s: got %t in\n%s", tt.commands, tt.entry, got, entries)
		}
	}
}
