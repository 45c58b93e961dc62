package nodeconfig

import (
	"io"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/statetest"
)

// withPendingRestarts returns a host with the records a, b, broken and newer.
func withPendingRestarts(t *testing.T) recipeHost {
	r := newRecipeHost(t)
	record := restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": ""}}

	for _, name := range []string{"a", "b"} {
		if err := r.open(t).Journal(FileName(name)).Save(t.Context(), record); err != nil {
			t.Fatal(err)
		}
	}

	contract.Files(JournalDir+"/broken.json", "{")(t, r.Env.Root)
	statetest.PutNewer(t, r.Env.Root+JournalDir+"/newer.json")

	return r
}

func TestDropRestarts_dropsAllThatAreNamedOrNone(t *testing.T) {
	parts.Need(t, "root")

	const all = "a b broken newer"

	for args, want := range map[string]string{
		"a a broken":   "b newer",
		"":             all,
		"a typo":       all,
		"a newer":      all,
		"../restart/a": all,
	} {
		w := withPendingRestarts(t)
		w.Env.Args = strings.Fields(args)
		w.Env.Out = io.Discard

		err := dropRestarts(t.Context(), w.Env)
		left, _ := w.open(t).Tree.List(JournalDir)

		if got := strings.ReplaceAll(strings.Join(left, " "), Suffix, ""); got != want || (err != nil) != (want == all) {
			t.Errorf("%q: left %q, %v", args, got, err)
		}
	}
}

func TestDropRestarts_needsTheLock(t *testing.T) {
	parts.Need(t, "root")

	w := withPendingRestarts(t)
	w.Env.Args = []string{"a"}
	w.Env.Out = io.Discard

	unlock, err := w.Env.Lock(t.Context(), w.open(t).Tree, "another")
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()

	if dropRestarts(t.Context(), w.Env) == nil {
		t.Error("it has dropped a restart of a running change")
	}
}

func TestListRestarts_unreadableIsNotAbsent(t *testing.T) {
	unlisted := newRecipeHost(t)
	contract.Files(JournalDir, "no directory")(t, unlisted.Env.Root)

	for want, w := range map[string]recipeHost{`"phase": "broken"`: withPendingRestarts(t), "": unlisted} {
		var out strings.Builder
		w.Env.Out = &out

		if err := listRestarts(t.Context(), w.Env, "json"); err == nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %v and\n%s", err, &out)
		}
	}
}
