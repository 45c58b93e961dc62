package updates

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestEdit(t *testing.T) {
	edit := Edit{Text: "new", All: true, Names: []string{"a", "b"}, Exclude: []Update{{Name: "c", Version: "1:2-3"}}}

	for name, params := range map[string]string{
		"a text": `{upgrade: 1, security: true, name: z, exclude: x y}`,
		"a list": `{upgrade: now, names: [z], exclude: [x, y]}`,
	} {
		docs := must.Get(apidoc.Read([]byte("kind: Secret\n---\nspec: {resources: [{type: file}, {params: " + params + "}]}")))
		must.NoError(t, edit.Apply(docs))

		got := map[string]string{}
		for _, e := range docs[1].Get("spec").Get("resources").Items[1].Get("params").Entries {
			got[e.Key.Text] = e.Value.Text
		}

		want := map[string]string{"upgrade": "new", "security": "false", "names": "a b", "exclude": "x y c=1:2-3"}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestEdit_needsExactlyOneUpgrade(t *testing.T) {
	for _, text := range []string{"a: b", "spec: 1", Default + "\n---\n" + Default} {
		if new(Edit).Apply(must.Get(apidoc.Read([]byte(text)))) == nil {
			t.Errorf("no error for %s", text)
		}
	}
}

func TestBroken_endsAfterThePauseOrWithANewVersion(t *testing.T) {
	tree := hosttest.New(t).Tree
	night := time.Date(2027, 1, 8, 2, 0, 0, 0, time.UTC)
	failed := []Update{{Name: "a", Version: "1"}, {Name: "b", Version: "1"}}

	var b Broken

	b.Add(failed, night)
	b.Keep([]Update{failed[0], {Name: "b", Version: "2"}})
	must.NoError(t, b.Save(t.Context(), tree))

	statetest.Check(t, "node-agent", brokenFile, format(), b)

	if diff := cmp.Diff(failed[:1], LoadBroken(tree, night.Add(Pause-time.Second)).Updates()); diff != "" {
		t.Error(diff)
	}

	if left := LoadBroken(tree, night.Add(Pause)).Updates(); left != nil {
		t.Errorf("after the pause, %v is still left out", left)
	}
}
