package hosts

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tlspu/keel/test/support/parts"
)

// TestDestructiveCommands lists all that each command removes or reverts on a host. Everything else must survive:
// the files of another NodeConfig, files that Keel has never managed, a person's edits, and a removed user's home.
func TestDestructiveCommands(t *testing.T) {
	parts.Need(t, "root", "services-root")

	const (
		created  = "/srv/app/created"
		replaced = "/srv/replaced"
		edited   = "/srv/app/edited"
		shared   = "/srv/shared"
		account  = "the account app"
		line     = "Keel's line in " + shared
	)

	ofApp := []string{created, replaced, account, line}

	keeping := func(line string) func(*host) string { return func(*host) string { return line } }

	declaring := func(spec, line string) func(*host) string {
		return func(h *host) string {
			h.declare("app", spec)
			return line
		}
	}

	deleting := func(line string) func(*host) string {
		return func(h *host) string {
			h.must("rm " + documents + "/app.yaml")
			return line
		}
	}

	const (
		apply         = "apply -f " + documents
		emptied       = "{prune: true, type: directory, params: {path: /srv}}"
		withoutPrune  = "{type: directory, params: {path: /srv}}"
		absentFile    = "{type: file, params: {path: " + created + ", ensure: absent}}"
		absentDir     = "{type: directory, params: {path: /srv/app, ensure: absent}}"
		absentAccount = "{type: user, params: {name: app, ensure: absent}}"
	)

	for name, tt := range map[string]struct {
		prepare func(*host) string
		loses   []string
	}{
		"node prune":                     {keeping("node prune app"), ofApp},
		"node prune as a dry run":        {keeping("node prune app --dry-run"), nil},
		"node prune --keep":              {keeping("node prune app --keep"), nil},
		"node prune of a typo":           {keeping("node prune ap"), nil},
		"node restarts drop":             {keeping("node restarts drop app"), nil},
		"undo after an edit":             {keeping("undo"), ofApp},
		"undo --force":                   {keeping("undo --force"), append([]string{edited}, ofApp...)},
		"undo --force as a dry run":      {keeping("undo --force --dry-run"), nil},
		"apply that prunes":              {declaring(emptied, apply), ofApp},
		"apply that prunes as a dry run": {declaring(emptied, apply+" --dry-run"), nil},
		"apply without prune":            {declaring(withoutPrune, apply), nil},
		"apply of an absent file":        {declaring(absentFile, apply), []string{created}},
		"apply of a used folder":         {declaring(absentDir, apply), nil},
		"apply of an absent user":        {declaring(absentAccount, apply), []string{account}},
		"an agent that prunes":           {declaring(emptied, agent), ofApp},
		"an agent without prune":         {declaring(withoutPrune, agent), nil},
		"an agent without the file":      {deleting(agent), ofApp},
	} {
		t.Run(name, func(t *testing.T) {
			h := newScratchHost(t)
			h.write(replaced, "original\n")
			h.write(shared, "theirs\n")

			// The agent prunes only what it has applied itself.
			first := apply
			if strings.Contains(name, "agent") {
				first = agent
			}

			h.declare("other", "{prune: true, "+file("/srv/other", "other")+"}")
			h.expect(first, 0)

			h.declare("app", "{prune: true, "+resources(
				"type: directory, params: {path: /srv/app}",
				file(created, "a"), file(edited, "b"), file(replaced, "c"),
				"type: line, params: {path: "+shared+", line: ours}",
				"type: user, params: {name: app}",
			)+"}")
			h.expect(first, 0)

			h.write(edited, "by hand")
			h.write("/srv/app/upload", "data")
			h.write("/home/app/letter", "data")

			holds := func(path, content string) func() bool {
				return func() bool { return strings.Contains(h.read(path), content) }
			}

			possessions := map[string]func() bool{
				created:              holds(created, "a"),
				edited:               holds(edited, "by hand"),
				replaced:             holds(replaced, "c"),
				line:                 holds(shared, "ours"),
				account:              holds("/etc/passwd", "\napp:"),
				"their line":         holds(shared, "theirs"),
				"the other document": holds("/srv/other", "other"),
				"an upload":          holds("/srv/app/upload", "data"),
				"the user's home":    holds("/home/app/letter", "data"),
				"the original or its replacement": func() bool {
					return slices.Contains([]string{"c", "original\n"}, h.read(replaced))
				},
			}

			out, _ := h.keel(tt.prepare(h))

			var lost []string

			for what, isThere := range possessions {
				if !isThere() {
					lost = append(lost, what)
				}
			}

			if diff := cmp.Diff(tt.loses, lost, cmpopts.SortSlices(strings.Compare)); diff != "" {
				t.Errorf("lost (-want +got):\n%s\n%s", diff, out)
			}
		})
	}
}
