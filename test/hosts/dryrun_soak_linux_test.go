package hosts

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// interplay has families of resources that create and remove each other's obstacles, as TYPE PARAMETERS.
var interplay = [][]string{
	{
		"group name: web", "group name: web, gid: '2000'", "group name: ann, system: 'true'", "group name: ann, gid: '2000'",
		"group name: audio, ensure: absent", "group name: games, ensure: absent", "user name: games, ensure: absent",
		"user name: ann", "user name: ann, uid: '2000'", "user name: ann, group: web", "user name: ann, system: 'true'",
		"user name: bob, groups: audio", "user name: bob, uid: '1001'", "user name: bob, groups: ann",
		"file path: /srv/f, content: x, group: ann", "directory path: /srv/d, owner: games",
		"line path: /home/ann/.bashrc, line: x", "directory path: /home/ann/bin, owner: ann",
	},
	{
		"directory path: /srv/d", "directory path: /srv/d, owner: admin", "directory path: /srv/d, purge: 'true'",
		"file path: /srv/d, content: x", "link path: /srv/d, target: /opt", "directory path: /srv/d/e, owner: root",
		"directory path: /srv/d/e, owner: www-data, mode: '0777'", "link path: /srv/d/e, target: /etc/default",
		"file path: /srv/d/e/f, content: x", "file path: /srv/d/g, mode: '0600'",
		"line path: /srv/d/g, line: a, create: 'true'", "line path: /srv/d/g, line: b", "block path: /srv/d/g, content: c",
		"keys path: /srv/d/g, format: toml, set: k = 1", "keys path: /srv/d/h.json, create: 'true', set: k = 1",
		"keys path: /srv/d/h.json, set: l = 1",
	},
	{
		`file path: /etc/systemd/system/a.service, content: "[Service]\nExecStart=true\n"`,
		`file path: /etc/systemd/system/a.service, content: "[Service]\nExecStart=true\n[Install]\nWantedBy=b.target\n"`,
		`file path: /etc/systemd/system/c@.service, content: "[Service]\nExecStart=true\n[Install]\nWantedBy=b.target\n"`,
		`file path: /etc/systemd/system/a.timer, content: "[Timer]\nOnCalendar=daily\n[Install]\nWantedBy=b.target\n"`,
		"service unit: a, enabled: 'true'", "service unit: a, enabled: 'false'", "service unit: a, masked: 'true'",
		"service unit: a.timer, enabled: 'true'", "service unit: c@1, enabled: 'true'", "user name: ann",
	},
}

// Without scripts and packages, everything can be known: a dry run passes exactly if the real run does.
func TestSoakDryRuns(t *testing.T) {
	parts.Need(t, "root", "services-root")

	seeds := 30
	if os.Getenv("KEEL_SOAK") != "" {
		seeds = 600
	}

	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			family := interplay[seed%len(interplay)]

			var list []string

			for _, i := range random.Perm(len(family))[:2+random.IntN(3)] {
				kind, params, _ := strings.Cut(family[i], " ")
				list = append(list, "type: "+kind+", params: {"+params+"}")
			}

			h := newScratchHost(t)
			h.declare("b", "{"+resources(list[1:]...)+"}")

			if isOneDocument := seed%2 == 0; isOneDocument {
				h.declare("b", "{"+resources(list...)+"}")
			} else {
				h.declare("a", "{"+list[0]+"}")
			}

			plan, planned := h.keel("apply --dry-run -f " + documents)
			out, code := h.keel("apply -f " + documents)
			t.Log("exit status", code)

			if (planned == 0) != (code == 0) {
				t.Errorf("%s\nthe dry run exits %d:\n%s\nthe real run exits %d:\n%s", strings.Join(list, "\n"), planned, plan, code, out)
			}
		})
	}
}
