package nodeconfig

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// successors returns pairs of resources that say the same in other words.
func successors() map[string][2]string {
	const disk = `command: "touch etc/disk", undo: "rm -f etc/disk; echo lost >>etc/undone"`

	return map[string][2]string{
		"a line gets a match": {
			`{type: line, params: {path: /etc/lines, line: Root no}}`,
			`{type: line, params: {path: /etc/lines, line: Root no, match: ^Root}}`,
		},
		"another match": {
			`{type: line, params: {path: /etc/lines, line: Port 1, match: ^Port}}`,
			`{type: line, params: {path: /etc/lines, line: Port 1, match: "^#?Port"}}`,
		},
		"another match for a removal": {
			`{type: line, params: {path: /etc/lines, ensure: absent, match: ^weak}}`,
			`{type: line, params: {path: /etc/lines, ensure: absent, match: "^ *weak"}}`,
		},
		"another match for a word": {
			`{type: line, params: {path: /etc/grub, match: ^ARGS=, word: b=1}}`,
			`{type: line, params: {path: /etc/grub, match: ^ARGS, word: b=1}}`,
		},
		"another unless": {
			`{name: disk, type: command, params: {unless: test -e etc/disk, ` + disk + `}}`,
			`{name: disk, type: command, params: {unless: test -f etc/disk, ` + disk + `}}`,
		},
		"another guard": {
			`{name: disk, type: command, params: {unless: test -e etc/disk, ` + disk + `}}`,
			`{name: renamed, type: command, params: {creates: /etc/disk, ` + disk + `}}`,
		},
		"another name for a follower": {
			`{name: f, type: file, params: {path: /etc/new, content: x}},
				{name: old, type: command, params: {onChange: f, ` + disk + `}}`,
			`{name: f, type: file, params: {path: /etc/new, content: x}},
				{name: new, type: command, params: {onChange: f, ` + disk + `}}`,
		},
	}
}

func TestPrune_keepsWhatASuccessorNeeds(t *testing.T) {
	for name, pair := range successors() {
		for where, docs := range map[string][]string{
			"edited": {pruned("one", pair[1])},
			"moved":  {pruned("one"), pruned("two", pair[1])},
		} {
			t.Run(name+"/"+where, func(t *testing.T) {
				w := newUsedHost(t)
				original := listing(t, w.Env.Root)

				w.converge(t, pruned("one", pair[0]))
				applied := listing(t, w.Env.Root)

				// The last document would hide a loss by repairing it.
				for i := range docs {
					if err := w.ensureOnly(t, i, docs...); err != nil {
						t.Fatal(err)
					}
					if diff := cmp.Diff(applied, listing(t, w.Env.Root)); diff != "" {
						t.Fatalf("/etc (-before +after):\n%s", diff)
					}
				}

				w.converge(t, pruned("one"), pruned("two"))

				if strings.Contains(pair[0], "undo") {
					w.expect(t, "/etc/undone", "lost\n")
					removeFile(t, w.Env.Root+"/etc/undone")
				}

				expectAsBefore(t, w.Env.Root, original)
			})
		}
	}
}

func removeFile(t *testing.T, name string) {
	t.Helper()

	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
}

func TestPrune_doesNotUndoANewVersion(t *testing.T) {
	const install = `{%s type: command, params: {unless: "grep -qsx VALUE etc/tool || exit 1",
		command: echo VALUE >etc/tool, undo: "rm etc/tool # VALUE"}}`

	for _, name := range []string{"name: command,", "name: tool,"} {
		w := newUsedHost(t)
		before := listing(t, w.Env.Root)

		w.converge(t, pruned("one", withValue(fmt.Sprintf(install, name), 1)))
		w.converge(t, pruned("one", withValue(fmt.Sprintf(install, name), 2)))
		w.expect(t, "/etc/tool", "2\n")

		w.converge(t, pruned("one"))
		expectAsBefore(t, w.Env.Root, before)
	}
}

func TestPrune_blocksWithEqualLines(t *testing.T) {
	const block = `{type: block, params: {path: /etc/lines, marker: "# {mark} NAME",
		content: ["server NAME {", "  listen", "}"]}}`

	w := newUsedHost(t)
	before := listing(t, w.Env.Root)

	for _, name := range []string{"a", "b"} {
		w.converge(t, pruned(name, strings.ReplaceAll(block, "NAME", name)))
	}

	w.converge(t, pruned("a"))
	w.converge(t, pruned("b"))
	expectAsBefore(t, w.Env.Root, before)
}

func TestPrune_keepsABlockWithSomeoneElsesLine(t *testing.T) {
	const edited = "# BEGIN Keel\nMatch User backup\nPasswordAuthentication yes\n# END Keel\n"

	w := newUsedHost(t)
	w.converge(t, pruned("one", `{type: block, params: {path: /etc/sshd, create: true, content: Match User backup}}`))
	contract.Files("etc/sshd", edited)(t, w.Env.Root)

	w.converge(t, pruned("one"))
	w.expect(t, "/etc/sshd", edited)
}

func TestPrune_validatesASharedFile(t *testing.T) {
	w := newUsedHost(t)
	contract.Files("etc/sudoers", "root\n", "check", "grep -q ^Alias .$1 || ! grep -q ^Use .$1")(t, w.Env.Root)

	w.converge(t, pruned("one", `{type: line, params: {path: /etc/sudoers, line: Alias A, validate: sh check %s}}`))
	contract.Files("etc/sudoers", "root\nAlias A\nUse A\n")(t, w.Env.Root)

	if w.dryRun(t, pruned("one")).Err == nil {
		t.Error("the dry run has passed")
	}

	if w.applyAll(t, pruned("one"))[0] == nil {
		t.Error("it has pruned")
	}

	w.expect(t, "/etc/sudoers", "root\nAlias A\nUse A\n")
}

func TestPrune_aFalseWhenSparesOnlyItsResource(t *testing.T) {
	const spared = `{name: NAME, type: file, when: "WHEN", params: {path: /etc/spared, content: x}}`

	for _, names := range [][2]string{{`""`, `""`}, {"old", "new"}, {`""`, "new"}} {
		w := newUsedHost(t)
		rule := `{type: file, params: {path: /etc/rule, content: x}}`

		w.converge(t, pruned("one", rule, strings.NewReplacer("NAME", names[0], "WHEN", "true").Replace(spared)))
		w.converge(t, pruned("one", strings.NewReplacer("NAME", names[1], "WHEN", "false").Replace(spared)))

		files := listing(t, w.Env.Root)
		if files["/etc/rule"] != "" || files["/etc/spared"] == "" {
			t.Errorf("%s: rule: %q, spared: %q", names, files["/etc/rule"], files["/etc/spared"])
		}
	}
}

func TestPrune_restoresWordsExactly(t *testing.T) {
	const before = "A=\"quiet nosmt iommu=on\"\nB=\"console=tty0 console=ttyS0 iommu=off\"\n"

	// A removed word returns at the end of its line.
	const reordered = "A=\"quiet nosmt iommu=on\"\nB=\"iommu=off console=tty0 console=ttyS0\"\n"

	for params, want := range map[string]string{
		`match: "^[AB]=", all: true, word: nosmt`:                    before,
		`match: "^[AB]=", all: true, word: console=hvc0`:             before,
		`match: "^[AB]=", all: true, word: iommu=pt`:                 before,
		`match: "^[AB]=", all: true, word: iommu=on, ensure: absent`: before,
		`match: ^B=, word: console=hvc0`:                             before,
		`match: ^B=, word: console, ensure: absent`:                  reordered,
	} {
		t.Run(params, func(t *testing.T) {
			w := newUsedHost(t)
			contract.Files("etc/boot", before)(t, w.Env.Root)

			w.converge(t, pruned("one", `{type: line, params: {path: /etc/boot, `+params+`}}`))
			w.converge(t, pruned("one"))
			w.expect(t, "/etc/boot", want)
		})
	}
}

func TestPrune_keepsALineUntilItsSuccessorRuns(t *testing.T) {
	w := newUsedHost(t)
	pair := successors()["a line gets a match"]

	w.converge(t, pruned("one", pair[0]))
	w.applyAll(t, pruned("one", `{type: assert, params: {command: "false"}}`, pair[1]))

	if lines := listing(t, w.Env.Root)["/etc/lines"]; !strings.Contains(lines, "Root no") {
		t.Errorf("got %q", lines)
	}
}

func TestPrune_anotherMatchChangesNothing(t *testing.T) {
	w := newUsedHost(t)
	pair := successors()["a line gets a match"]

	w.converge(t, pruned("one", pair[0]))
	contract.Files("etc/lines", "Root no\nMatch User backup\n")(t, w.Env.Root)

	w.converge(t, pruned("one", pair[1]))
	w.expect(t, "/etc/lines", "Root no\nMatch User backup\n")
}

func TestPrune_aLineThatContainsAnother(t *testing.T) {
	const other = `{type: line, params: {path: /etc/lines, line: Port 22}}`

	w := newUsedHost(t)
	before := listing(t, w.Env.Root)

	w.converge(t, pruned("a", `{type: line, params: {path: /etc/lines, line: Port 2222}}`), pruned("b", other))
	w.converge(t, pruned("a"), pruned("b", other))
	expectAsBefore(t, w.Env.Root, before)
}

func TestPrune_repeatsACommandOnlyIfItsGuardAllows(t *testing.T) {
	w := newUsedHost(t)

	w.converge(t, pruned("one", writeConfig,
		`{name: init, type: command, params: {onChange: config, unless: test -e db, command: echo empty >db}}`))
	contract.Files("db", "rows")(t, w.Env.Root)

	w.converge(t, pruned("one"))
	w.expect(t, "/db", "rows")
}

func TestPrune_theLastToGoRunsASharedFollower(t *testing.T) {
	const recipe = `{name: ca, type: file, params: {path: /certs/ca, content: ca}},
		{name: bundle, type: command, params: {onChange: ca, command: "cat certs/* >bundle || true", undo: ": >bundle"}}`

	w := newUsedHost(t)
	w.converge(t, pruned("a", recipe), pruned("b", recipe))

	w.converge(t, pruned("a"))
	w.expect(t, "/bundle", "ca")

	w.converge(t, pruned("b"))
	w.expect(t, "/bundle", "")
}

func TestPrune_neverUndoesACommandThatHasNotRun(t *testing.T) {
	const create = `{name: disk, type: command, params: {creates: /etc/FILE, command: touch etc/FILE, undo: rm etc/FILE}}`

	w := newUsedHost(t)

	w.converge(t, pruned("one", strings.ReplaceAll(create, "FILE", "new")))
	w.converge(t, pruned("one", strings.ReplaceAll(create, "FILE", "kept")))
	w.converge(t, pruned("one"))

	w.expect(t, "/etc/kept", "kept")
}

// archive serves a tar file with names and contents, and returns the resource that unpacks it.
func archive(t *testing.T, files ...string) string {
	t.Helper()

	var content bytes.Buffer

	writer := tar.NewWriter(&content)
	for file := range slices.Chunk(files, 2) {
		_ = writer.WriteHeader(&tar.Header{Name: file[0], Mode: 0o644, Size: int64(len(file[1]))})
		_, _ = writer.Write([]byte(file[1]))
	}

	if err := writer.Close(); err != nil {
		t.Fatal(err)
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(content.Bytes())
	}))
	t.Cleanup(server.Close)

	return fmt.Sprintf(`{type: download, params: {url: "%s/a.tar", sha256: "%x", path: /etc/bin, unpack: true}}`,
		server.URL, sha256.Sum256(content.Bytes()))
}

func TestPrune_oneOfTwoArchivesInADirectory(t *testing.T) {
	w := newUsedHost(t)
	first := archive(t, "first", "1")

	w.converge(t, pruned("one", first, archive(t, "second", "1")))
	w.converge(t, pruned("one", first, archive(t, "second", "2")))
	w.converge(t, pruned("one", first))

	if files := listing(t, w.Env.Root); files["/etc/bin/second"] != "" || files["/etc/bin/first"] == "" {
		t.Errorf("got %q", files)
	}
}

func TestPrune_keepsTheArchiveOfANodeConfigWithoutItsDocument(t *testing.T) {
	w := newUsedHost(t)

	w.converge(t, pruned("a", archive(t, "license", "free", "a", "1")))
	w.converge(t, pruned("b", archive(t, "license", "free", "b", "1")))
	w.converge(t, pruned("a"))

	w.expect(t, "/etc/bin/license", "free")
}

func TestPrune_anArchiveThatHasMoved(t *testing.T) {
	w := newUsedHost(t)
	before := listing(t, w.Env.Root)
	tool := archive(t, "tool", "1")

	w.converge(t, pruned("a", tool))
	w.converge(t, pruned("a"), pruned("b", tool))
	w.expect(t, "/etc/bin/tool", "1")

	w.converge(t, pruned("b"))
	expectAsBefore(t, w.Env.Root, before)
}

func TestPrune_keepsAChangedFileOfAnEarlierArchive(t *testing.T) {
	w := newUsedHost(t)

	w.converge(t, pruned("one", archive(t, "tool", "1", "db", "empty")))
	contract.Files("etc/bin/db", "rows")(t, w.Env.Root)

	w.converge(t, pruned("one", archive(t, "tool", "2")))
	w.converge(t, pruned("one"))
	w.expect(t, "/etc/bin/db", "rows")

	if tool := listing(t, w.Env.Root)["/etc/bin/tool"]; tool != "" {
		t.Errorf("the tool is still there: %q", tool)
	}
}

// Keel never has to write the file, so it has no history that marks it as secret.
func TestInventory_keepsNoCopyOfASecretThatWasInPlace(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: ns}\nstringData: {key: swordfish}\n"

	w := newUsedHost(t)
	contract.Files("etc/key", "swordfish")(t, w.Env.Root)

	if err := os.Chmod(w.Env.Root+"/etc/key", 0o600); err != nil {
		t.Fatal(err)
	}

	doc := pruned("one", `{type: file, params: {path: /etc/key, content: "{{ .Secrets.s.key }}"}}`)

	w.converge(t, secret, strings.Replace(doc, "prune: true", "secrets: [{namespace: ns, name: s, as: s}]", 1))
	w.converge(t, pruned("one", `{type: file, params: {path: /etc/key, ensure: absent}}`))
	w.converge(t, pruned("one"))

	if key := listing(t, w.Env.Root)["/etc/key"]; key != "" {
		t.Errorf("the key has returned: %q", key)
	}
}

// ensureOnly applies one of the documents, which all have their claims.
func (r recipeHost) ensureOnly(t *testing.T, index int, docs ...string) error {
	t.Helper()

	var all []plugin.Doc
	for i, doc := range docs {
		all = append(all, nodetest.Document(fmt.Sprint("doc", i), doc))
	}

	list, err := targets(t.Context(), r.Env, all)
	if err != nil {
		t.Fatal(err)
	}

	return drift.Ensure(t.Context(), list[index].(drift.Planner), drift.Options{}).Err
}
