package file

import (
	"errors"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestRevert_usesTheHandler(t *testing.T) {
	type values = map[string]string

	gate := values{"path": "/a.yaml", "set": "gates.a = 1\nport = 2"}

	for name, tt := range map[string]struct {
		handler       handler.Handler
		params        values
		before, later string
		// undone is the text after keel undo, and rolledBack after a rollback if that differs.
		undone, rolledBack string
		wantErr            string
	}{
		"a key beside Keel's":  {Keys{}, gate, "port: 1\n", "port: 2\ngates:\n  a: 1\n  b: 2\n", "port: 1\ngates:\n  b: 2\n", "", ""},
		"one of Keel's keys":   {Keys{}, gate, "port: 1\n", "port: 3\ngates:\n  a: 1\nb: 2\n", "port: 3\nb: 2\n", "port: 1\nb: 2\n", "kept"},
		"a key that was right": {Keys{}, gate, "port: 2\n", "port: 3\ngates:\n  a: 1\n", "port: 3\n", "", ""},
		"no longer parses":     {Keys{}, gate, "port: 1\n", "port: [\n", "port: [\n", "port: 1\n", "not valid YAML"},
		"a word": {
			NewLine(), values{"path": "/a", "match": "^A=", "word": "n=2"},
			"A=\"n=1\"\n", "A=\"n=2 b\"\n", "A=\"n=1 b\"\n", "", "",
		},
		"a block": {
			NewBlock(), values{"path": "/a", "marker": "# {mark}", "content": "a {\n}"},
			"x {\n}\n", "# BEGIN\na {\n}\n# END\n# b\n", "# b\n", "", "",
		},
		"the heading of a table": {
			NewLine(), values{"path": "/a.toml", "line": "[t]"},
			"a = 1\n", "a = 1\n[t]\nb = 2\n", "a = 1\n[t]\nb = 2\n", "a = 1\n", "another table",
		},
		"validate": {
			NewLine(), values{"path": "/a", "line": "b", "validate": "check %s"},
			"a\n", "a\nb\nc\n", "a\nb\nc\n", "a\nc\n", "failed validation",
		},
		"validate of a whole file": {New(), values{"path": "/a", "content": "b", "validate": "check %s"}, "a", "b", "b", "a", "failed validation"},
	} {
		for mode, want := range map[revert.Mode]string{revert.KeepLater: tt.undone, revert.Rollback: tt.rolledBack} {
			t.Run(name, func(t *testing.T) {
				h := hosttest.New(t)
				h.Write(tt.params["path"], tt.before)

				records, _ := contract.Recorded(t, h.Root, h, handler.Spec{Handler: tt.handler, Params: tt.params})
				slices.Reverse(records)

				h.Write(tt.params["path"], tt.later)
				h.OnCommand = func(command.Cmd) ([]byte, error) { return nil, &command.ExitError{Code: 1} }

				handlers := plugin.NewRegistry[handler.Handler]("handler")
				handlers.Register(tt.handler.Name(), tt.handler)

				plan := revert.New(t.Context(), revert.Options{Tree: h.Tree, Run: h, Mode: mode, Handlers: handlers}, records)
				plan.Apply(t.Context(), nil)

				if want == "" {
					want = tt.undone
				}

				if h.Expect(tt.params["path"], want); mode == revert.KeepLater {
					h.ExpectError(errors.Join(plan.Problems()...), tt.wantErr)
				}
			})
		}
	}
}
