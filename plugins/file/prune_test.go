package file

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

type editor interface {
	handler.Handler
	handler.Editor
}

func TestPrune_parts(t *testing.T) {
	const block = "# BEGIN Keel\nann\n# END Keel\n"

	for name, tt := range map[string]struct {
		handler editor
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
		"a word that keeps someone out": {
			handler: NewLine(),
			params:  map[string]string{"path": "/sshd_config", "match": "^D", "word": "ann"},
			before:  "DenyUsers bob\n",
			kept:    true,
		},
		"the only key": {handler: Keys{}, params: map[string]string{"path": "/a.toml", "remove": "a"}, before: "a = 1\n"},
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

			state, captureErr := tt.handler.PartIn(tt.params, []byte(tt.before))
			if changed, err := tt.handler.Ensure(t.Context(), c); !changed || captureErr != nil {
				t.Fatal(captureErr, err)
			}

			if tt.later != "" {
				contract.Files(file, tt.later)(t, root)
			}

			text, _ := os.ReadFile(root + file)
			left, _ := tt.handler.PartIn(state, text)
			edit := revert.Edit{Path: file, Editor: tt.handler, Parts: []revert.Object{{Before: state, Left: left.Digest()}}}

			d, err := revert.Decide(revert.Prune, host.NewDraft(c.Files), revert.Change{Edit: &edit})
			if err != nil || (d.Verb == revert.Keep) != tt.kept || (!tt.kept && string(d.File.WantText) != tt.before) {
				t.Errorf("got %s %q (%s), %v", d.Verb, d.File.WantText, d.Reason, err)
			}
		})
	}
}

func TestParts_canBeValidatedAndIdentifiedWithoutTheirValues(t *testing.T) {
	rejects := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, &command.ExitError{Code: 1} })
	params := map[string]string{"path": "/a", "set": "a = secret", "content": "secret", "word": "a=secret", "validate": "check %s"}

	for _, h := range []editor{Keys{}, NewBlock(), NewLine()} {
		validator := handler.Describe(h, params).Objects[0].Validator

		if contract.Call(t, t.TempDir(), rejects, nil).Validate(t.Context(), h, validator, "/a", nil) == nil {
			t.Errorf("%s accepts a file that is rejected", h.Name())
		}
		if identity := fmt.Sprint(h.Identify(params)); strings.Contains(identity, "secret") {
			t.Errorf("%s: got %s", h.Name(), identity)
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

func TestPartIn_brokenMarkersAreNoAbsentBlock(t *testing.T) {
	got, err := NewBlock().PartIn(map[string]string{"path": "/a"}, []byte("# BEGIN Keel\ntheirs\n"))
	if got["markers"] != "broken" {
		t.Errorf("got %v, %v", got, err)
	}
}
