package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	fileplugin "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

type leakingHandler struct {
	nodetest.Setting
	how string
}

func (h leakingHandler) Ensure(ctx context.Context, c handler.Call) (bool, error) {
	params := c.Params
	switch h.how {
	case "fails":
		return false, fmt.Errorf("cannot set %q", params["value"])
	case "waits":
		return false, &drift.Wait{Until: time.Now().Add(time.Hour), Reason: "busy with " + params["value"]}
	case "panics":
		regexp.MustCompile("(" + params["value"]) // panics with the value in its message
	case "does nothing":
		return false, nil
	}
	return h.Setting.Ensure(ctx, c)
}

func (h leakingHandler) Observe(ctx context.Context, r handler.Request) (declared, observed drift.State, err error) {
	params := r.Params
	switch h.how {
	case "fails to observe":
		return nil, nil, errors.New("cannot compare " + params["value"])
	case "panics while observing":
		regexp.MustCompile("(" + params["value"])
	case "observes unknown":
		return drift.State{{Path: drift.Path{"value"}, Value: params["value"]}},
			drift.State{{Path: drift.Path{"value"}, Value: drift.Unknown{Kind: drift.Offline, Reason: "is it " + params["value"] + "?"}, Note: params["value"]}}, nil
	}
	return h.Setting.Observe(ctx, r)
}

// markedConfig is sensitive by annotation and reads no Secret.
const markedConfig = "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a, annotations: {keel.tlspu.io/sensitive: 'true'}}\nspec:\n" +
	"  type: file\n  params: {path: /etc/a, value: \"password=" + pass + "\\n\"}\n"

// No Secret is shown, even by a handler that shows all its parameters.
func TestAgent_handlerThatShowsSecrets(t *testing.T) {
	for _, how := range []string{"works", "fails", "waits", "panics", "does nothing", "fails to observe", "panics while observing", "observes unknown"} {
		for i := range 4 {
			dry, marked := i%2 == 1, i > 1
			f := newDirFixture(t)
			f.osRelease(t, "ID=debian\n")
			f.Env.Handlers = plugin.NewRegistry[handler.Handler]("handler")
			f.Env.Handlers.Register("file", leakingHandler{f.Handler, how})
			f.settings.DryRun = dry
			if err := os.WriteFile(filepath.Join(f.Env.Root, "etc/a"), []byte("password=old-hunter2\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			f.write(t, "a.yaml", strings.Replace(secretConfig, "content:", "value:", 1))
			if marked {
				f.write(t, "a.yaml", markedConfig)
			}
			f.write(t, "db.yaml", secretDoc(pass))
			f.pass(t)
			if got := f.content(t, "a"); how == "works" && !dry && got != "password="+pass+"\n" {
				t.Errorf("content %q", got)
			}
			if output := f.agent.reporter.history["a"].lastErr; strings.Contains(output, "hunter2") || output == "" && how != "works" && !dry {
				t.Errorf("%s: reported %q", how, output)
			}
			if !dry && how != "waits" {
				f.grep(t)
			} else if output := f.log.String() + f.out.String(); strings.Contains(output, "hunter2") {
				t.Errorf("%s: the log shows it:\n%s", how, output)
			}
		}
	}
}

// The annotation applies at once, also to content that did not change.
func TestAgent_markedAsSensitive(t *testing.T) {
	f := newDirFixture(t)
	f.osRelease(t, "ID=debian\n")
	f.Env.Handlers = plugin.NewRegistry[handler.Handler]("handler")
	f.Env.Handlers.Register("file", fileplugin.New())
	plain := strings.Replace(strings.Replace(markedConfig, "sensitive: 'true'", "other: 'true'", 1), "value:", "content:", 1)
	for _, step := range []struct {
		doc  string
		mode os.FileMode
	}{{plain, 0o644}, {strings.Replace(markedConfig, "value:", "content:", 1), 0o600}} {
		f.write(t, "a.yaml", step.doc)
		f.later(t, pollInterval)
		info, err := os.Stat(filepath.Join(f.Env.Root, "etc/a"))
		if err != nil || info.Mode().Perm() != step.mode {
			t.Errorf("%v, %v; want mode %v", info, err, step.mode)
		}
	}
	f.write(t, "a.yaml", strings.Replace(markedConfig, "'true'", "'yes'", 1))
	f.later(t, pollInterval)
	f.fails(t, "a", `must be "true"`)
	f.grep(t)
}
