package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestParts_createASensitiveFilePrivately(t *testing.T) {
	for _, tt := range []struct {
		handler handler.Handler
		params  values
	}{
		{NewLine(), values{"line": "a=hunter2", "match": "^a="}},
		{NewBlock(), values{"content": "hunter2"}},
		{Keys{}, values{"set": "a = hunter2"}},
	} {
		for sensitive, mode := range map[bool]fs.FileMode{false: 0o644, true: 0o600} {
			root := t.TempDir()
			params := handler.Replace(tt.params, values{"path": "/a.toml", "create": "true"})
			spec := handler.Spec{Handler: tt.handler, Params: params, Sensitive: sensitive}
			result := drift.Ensure(t.Context(), contract.Machine(t, root, nil).Target(spec), drift.Options{})

			if info, err := os.Stat(root + "/a.toml"); err != nil || info.Mode() != mode {
				t.Errorf("%T, sensitive = %t: got %v, %v", tt.handler, sensitive, info, result.Err)
			}
			if sensitive && strings.Contains(fmt.Sprint(result.Before), "hunter2") {
				t.Errorf("%T shows %v", tt.handler, result.Before)
			}
		}
	}
}

func TestWord_withholdsASensitiveValue(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		root := t.TempDir()
		contract.Files("a", "A=b\n")(t, root)

		c := contract.Call(t, root, nil, values{"path": "/a", "match": "^A=", "word": "key=hunter2"})
		c.Sensitive = sensitive

		if got := fmt.Sprint(NewLine().Observe(t.Context(), c.Request)); strings.Contains(got, "hunter2") == sensitive {
			t.Errorf("sensitive = %t: got %s", sensitive, got)
		}
	}
}

func TestValidator_failsWithoutQuotingWhatIsWithheld(t *testing.T) {
	for _, failure := range []error{errors.New("hunter2"), &command.ExitError{Code: 1, Stderr: "hunter2"}} {
		for _, withheld := range []bool{false, true} {
			run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, failure })
			c := contract.Call(t, t.TempDir(), run, values{"path": "/a", "content": "a", "validate": "check %s"})
			c.WithholdOutput = withheld

			changed, err := New().Ensure(t.Context(), c)
			if changed || err == nil || strings.Contains(err.Error(), "hunter2") == withheld {
				t.Errorf("%T, withheld = %t: got %t, %v", failure, withheld, changed, err)
			}
		}
	}
}

func TestLine_quotesNoSensitivePattern(t *testing.T) {
	for _, key := range []string{"match", "after", "before"} {
		for _, sensitive := range []bool{false, true} {
			_, err := readLine(&params{&handler.Values{Params: values{"path": "/a", "line": "a", key: "hunter2("}, Sensitive: sensitive}})
			if got := fmt.Sprint(err); !strings.Contains(got, "missing closing )") || strings.Contains(got, "hunter2") == sensitive {
				t.Errorf("%s, sensitive: %t; got %s", key, sensitive, got)
			}
		}
	}
}

func TestLine_addsNoSecretToAFileThatIsOpenToOthers(t *testing.T) {
	for mode, refused := range map[fs.FileMode]bool{0o660: false, 0o604: true, 0o602: true, 0o601: true} {
		c := call(t, rooted(t, entry{path: "a", mode: mode}), values{"path": "/a", "line": "hunter2"})
		c.Sensitive = true

		if changed, err := NewLine().Ensure(t.Context(), c); changed == refused || (err != nil) != refused {
			t.Errorf("%v: got %t, %v", mode, changed, err)
		}
	}
}

func TestKeys_showsNoValueThatOnlyAGroupCanReach(t *testing.T) {
	for modes, hidden := range map[[2]fs.FileMode]bool{{0o755, 0o644}: false, {0o750, 0o644}: true, {0o755, 0o640}: true} {
		root := rooted(t, entry{path: "d/", mode: modes[0]}, entry{path: "d/a.yaml", content: "a: hunter2\n", mode: modes[1]})

		_, observed, err := Keys{}.Observe(t.Context(), call(t, root, values{"path": "/d/a.yaml", "set": "a = 1"}).Request)
		check(t, err)

		if (observed[0].Display == "another value") != hidden {
			t.Errorf("%v: got %+v", modes, observed[0])
		}
	}
}
