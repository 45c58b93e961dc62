package nodeconfig

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/backends/nodeconfig/template"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// foundIn returns documents as if Keel had read them from a folder.
func foundIn(folder string, texts ...string) (docs []plugin.Doc) {
	for i, text := range texts {
		doc := nodetest.Document(fmt.Sprint(i), text)
		doc.Dir = folder
		doc.Folder = folder
		docs = append(docs, doc)
	}

	return docs
}

func (r recipeHost) applyFolder(t *testing.T, folder string, texts ...string) (err error) {
	r.Env.Note = func(_, note string) { t.Log(note) }

	for _, target := range must.Get(targets(t.Context(), r.Env, foundIn(folder, texts...))) {
		err = errors.Join(err, drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err)
	}

	return err
}

func TestContentFile_isRefused(t *testing.T) {
	dir := t.TempDir()
	contract.Files("text", "x", "binary", "a\x00b", "latin1", "\xe4", "huge", strings.Repeat("x", template.MaxOutput+1))(t, dir)
	must.NoError(t, os.Symlink("/etc/passwd", dir+"/link"))

	for name, want := range map[string]string{
		"missing":             "is missing",
		"huge":                "larger than the limit",
		"binary":              "not UTF-8 text",
		"latin1":              "not UTF-8 text",
		"link":                "leads out of",
		"../text":             "below the directory",
		"text, content: text": "only one of",
	} {
		doc := nodetest.Read(pruned("a", resourceOf("file", "path: /a, contentFile: "+name)))
		ReadContentFiles(t.Context(), &doc, dir)

		if !strings.Contains(fmt.Sprint(doc.Err), want) {
			t.Errorf("%s: got %v, want %q", name, doc.Err, want)
		}
	}
}

func TestContentFile_isNotReadWithoutADirectory(t *testing.T) {
	doc := nodetest.Read(pruned("a", resourceOf("file", "path: /a, contentFile: etc/passwd")))

	if paths := ReadContentFiles(t.Context(), &doc, ""); len(paths) > 0 {
		t.Errorf("read %q", paths)
	}
}

func TestContentFile_isNotRendered(t *testing.T) {
	dir := t.TempDir()
	contract.Files("text", "{{ .OS.ID }}")(t, dir)

	w := newRecipeHost(t)
	must.NoError(t, w.applyFolder(t, dir, pruned("a", resourceOf("file", "path: /a, contentFile: text"))))
	w.expect(t, "/a", "{{ .OS.ID }}")
}

func TestFolder_prunesOnlyItsOwnDocumentsThatAskForIt(t *testing.T) {
	for name, tt := range map[string]struct {
		deleted string
		folder  string
		want    string
	}{
		"with prune":     {pruned("a", publicFile), "/site", ""},
		"without prune":  {unpruned("a", publicFile), "/site", "hello"},
		"another folder": {pruned("a", publicFile), "/other", "hello"},
		"a subfolder":    {pruned("a", publicFile), "/site/base", "hello"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRecipeHost(t)
			must.NoError(t, w.applyFolder(t, "/site", tt.deleted))
			must.NoError(t, w.applyFolder(t, "/site/base", tt.deleted)) // the document still belongs to /site

			must.NoError(t, w.applyFolder(t, tt.folder, pruned("b")))
			w.expect(t, "/motd", tt.want)
		})
	}
}

func TestFolder_takesNoBrokenDocumentForADeletedOne(t *testing.T) {
	w := newRecipeHost(t)
	must.NoError(t, w.applyFolder(t, "/site", pruned("a", publicFile)))

	for text, readErr := range map[string]error{
		pruned("b"): errors.New("a.yaml is unreadable"),
		"{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig}": nil,
	} {
		w.Env.ReadErr = readErr

		if list := must.Get(targets(t.Context(), w.Env, foundIn("/site", text))); len(list) != 1 {
			t.Errorf("got %d targets for %s", len(list), text)
		}
	}
}

func TestFolder_asksBeforeALossIfOtherDocumentsExist(t *testing.T) {
	w := newRecipeHost(t)
	must.NoError(t, w.applyFolder(t, "/site", pruned("a", newDisk)))
	must.NoError(t, w.applyFolder(t, "/other", pruned("b", publicFile)))

	if err := w.applyFolder(t, "/site", pruned("c")); !errors.As(err, new(*LossError)) {
		t.Errorf("got %v", err)
	}

	w.expect(t, "/disk", "rows\n")
}

func TestFolder_hasConflictsOnlyAmongDocumentsForOneHost(t *testing.T) {
	dir := t.TempDir()
	contract.Files("facts.yaml", "node: {labels: {role: web, zone: a}}")(t, dir)

	selecting := func(name, labels string) string {
		return nodeConfig(name, "nodeSelector: {matchLabels: {"+labels+"}}, type: file, params: {path: /a, content: "+name+"}")
	}

	for _, tt := range []struct {
		labels    string
		facts     string
		conflicts bool
	}{
		{"role: db", "", false},
		{"role: web, zone: a", "", true},
		{"zone: a", dir + "/facts.yaml", true},
	} {
		w := newRecipeHost(t)
		w.Env.Settings = &Settings{Facts: tt.facts}

		docs := foundIn(dir, selecting("a", "role: web"), selecting("b", tt.labels))
		if err := errors.Join(validate(t.Context(), w.Env, docs)...); (err != nil) != tt.conflicts {
			t.Errorf("%s: got %v", tt.labels, err)
		}
	}
}

// Without its labels, the host would no longer be selected, and its roles would be pruned.
func TestCollectFacts_unreadableDefaultFileIsNotAbsent(t *testing.T) {
	root := t.TempDir()
	contract.Files(facts.DefaultFile+"/entry", "")(t, root)

	if _, _, err := CollectFacts(t.Context(), &contract.Open(t, root).View, ""); err == nil {
		t.Error("got no error")
	}
}
