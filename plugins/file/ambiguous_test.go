package file

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestEnsure_guessesNothing(t *testing.T) {
	for want, tt := range map[string]struct {
		handler handler.Handler
		params  values
	}{
		"<nil>":                   {NewLine(), values{"path": "/d/a", "word": "x", "match": "^A"}},
		"no line matches":         {NewLine(), values{"path": "/d/a", "word": "x", "match": "^Z"}},
		"only one line may match": {NewLine(), values{"path": "/d/a", "word": "x", "match": "^[AB]"}},
		"one pair of quotes":      {NewLine(), values{"path": "/d/a", "word": "x", "match": "^C"}},
		"is not one word":         {NewLine(), values{"path": "/d/a", "word": "$(id)", "match": "^A"}},
		"as a regular file":       {New(), values{"path": "/d", "mode": "0600"}},
		"is not known":            {Permissions{}, values{"path": "/d/*", "mode": "0600", "type": "files"}},
	} {
		root := t.TempDir()
		contract.Files("d/a", "A=a\nB=b\nC='c'; reboot\n")(t, root)
		before := contract.Snapshot(t, root)

		_, err := tt.handler.Ensure(t.Context(), contract.Call(t, root, nil, tt.params))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if err != nil {
			before.Unchanged(t, root, want)
		}
	}
}
