package file

import (
	"bytes"
	"context"
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/contract"
)

type restoringHandler interface {
	handler.Handler
	handler.Restorer
}

func TestRestore_parts(t *testing.T) {
	const block = "# BEGIN Keel\nann\n# END Keel\n"

	for name, tt := range map[string]struct {
		handler restoringHandler
		params  map[string]string
		before  string
		later   string // what someone writes after Keel
		kept    bool
	}{
		"a key":      {handler: Keys{}, params: map[string]string{"path": "/a.yaml", "set": "a = 1"}, before: "a: no # why\n"},
		"a new key":  {handler: Keys{}, params: map[string]string{"path": "/a.yaml", "set": "b = 1"}, before: "a: 1\n"},
		"a block":    {handler: NewBlock(), params: map[string]string{"path": "/a", "content": "bob"}, before: block},
		"a new rule": {handler: NewBlock(), params: map[string]string{"path": "/sudoers", "content": "bob"}, before: "root\n"},
		"a new word": {handler: NewLine(), params: map[string]string{"path": "/sudoers", "match": "^A", "word": "b"}, before: "A\n"},
		"a key that has become a table": {
			handler: Keys{},
			params:  map[string]string{"path": "/a.yaml", "set": "a = 1"},
			before:  "a: 0\n",
			later:   "a:\n  b: theirs\n",
			kept:    true,
		},
		"a revoked rule": {
			handler: NewBlock(),
			params:  map[string]string{"path": "/sudoers", "content": "bob"},
			before:  block,
			kept:    true,
		},
		"a revoked word": {
			handler: NewLine(),
			params:  map[string]string{"path": "/sshd_config", "match": "^A", "word": "ann", "ensure": "absent"},
			before:  "AllowUsers bob ann\n",
			kept:    true,
		},
		"words of other lines": {
			handler: NewLine(),
			params:  map[string]string{"path": "/a", "match": "^A", "word": "a=3", "all": "true"},
			before:  "A a=1\nA a=2\n",
			later:   "A a=3\n",
			kept:    true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			file := tt.params["path"]
			contract.Files(file, tt.before)(t, root)

			c := contract.Call(t, root, nil, tt.params)

			state, captureErr := tt.handler.Capture(t.Context(), c.Request)
			if changed, err := tt.handler.Ensure(t.Context(), c); !changed || captureErr != nil {
				t.Fatal(captureErr, err)
			}

			if tt.later != "" {
				contract.Files(file, tt.later)(t, root)
			}

			want := []byte(tt.before)
			if tt.kept {
				want, _ = os.ReadFile(root + file)
			}

			err := tt.handler.Restore(t.Context(), c, []handler.ObjectState{state})

			got, _ := os.ReadFile(root + file)
			if !bytes.Equal(got, want) || errors.As(err, new(*handler.KeptError)) != tt.kept {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}

type restorerCase struct {
	params  map[string]string
	handler restoringHandler
}

func restorers() []restorerCase {
	return []restorerCase{
		{map[string]string{"path": "/a.yaml", "set": "b = 1"}, Keys{}},
		{map[string]string{"path": "/a.yaml", "content": "b: 1"}, NewBlock()},
		{map[string]string{"path": "/a.yaml", "match": "^a", "word": "b"}, NewLine()},
	}
}

// Pruning would remove a part that was captured as absent.
func TestCapture_unreadableIsNotAbsent(t *testing.T) {
	root := t.TempDir()
	contract.Files("a.yaml/x", "", "broken.json", "{")(t, root)

	all := append(restorers(), restorerCase{map[string]string{"path": "/broken.json", "set": "b = 1"}, Keys{}})

	for _, tt := range all {
		if state, err := tt.handler.Capture(t.Context(), contract.Call(t, root, nil, tt.params).Request); err == nil {
			t.Errorf("%v: got %v", tt.params, state)
		}
	}
}

func TestRestore_runsTheValidator(t *testing.T) {
	for _, tt := range restorers() {
		root := t.TempDir()
		contract.Files("a.yaml", "a: 1\n")(t, root)

		var verdict error

		tt.params["validate"] = "check %s"
		run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, verdict })
		c := contract.Call(t, root, run, tt.params)

		state, captureErr := tt.handler.Capture(t.Context(), c.Request)
		if _, err := tt.handler.Ensure(t.Context(), c); err != nil || captureErr != nil {
			t.Fatal(captureErr, err)
		}

		verdict = &command.ExitError{Code: 1}

		if tt.handler.Restore(t.Context(), c, []handler.ObjectState{state}) == nil {
			t.Errorf("%s writes a file that is rejected", tt.handler.Name())
		}
		if NewLine().Check(t.Context(), c, "check %s", "/a.yaml") == nil {
			t.Error("Check accepts it")
		}
	}
}

func TestOverlaps_findsWhatAnotherStillDeclares(t *testing.T) {
	root := t.TempDir()
	contract.Files("a", "A x\nB x\n", "unreadable/a", "")(t, root)

	req := contract.Call(t, root, nil, nil).Request
	own := handler.Claim{In: "/a", Kind: kindWord, Name: "x in ^A"}

	for other, want := range map[handler.Claim]bool{
		{Kind: kindLine, Name: "A x"}:    true,
		{Kind: kindLine, Name: "^A"}:     true,
		{Kind: kindLine, Name: "^B"}:     false,
		{Kind: kindWord, Name: "x in A"}: true,
		{Kind: kindWord, Name: "x in B"}: false,
		{Kind: kindWord, Name: "y in A"}: false,
	} {
		if got, err := NewLine().Overlaps(req, own, other, []string{"A x"}); got != want || err != nil {
			t.Errorf("%s: got %t, %v", other.Name, got, err)
		}
	}

	own.In = "/unreadable"
	if _, err := NewLine().Overlaps(req, own, own, nil); err == nil {
		t.Error("an unreadable file counts as empty")
	}
}

func TestCapture_brokenMarkersAreNoAbsentBlock(t *testing.T) {
	root := t.TempDir()
	contract.Files("a", "# BEGIN Keel\ntheirs\n")(t, root)

	got, err := NewBlock().Capture(t.Context(), contract.Call(t, root, nil, map[string]string{"path": "/a"}).Request)
	if got["markers"] != "broken" {
		t.Errorf("got %v, %v", got, err)
	}
}
