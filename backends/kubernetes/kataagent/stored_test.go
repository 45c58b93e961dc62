package kataagent

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/statetest"
)

// checkAnnotation checks the stored format of one of the agent's annotations.
func checkAnnotation[T interface {
	comparable
	String() string
}](t *testing.T, key string, example T, parse func(string) (T, error)) {
	t.Helper()

	statetest.Check(t, "kata-agent", key, statefile.Format{Version: kata.FormatVersion}, example)

	var newest string
	for _, file := range statetest.Files(t, "kata-agent", key) {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		newest = strings.TrimSpace(string(content))
		if _, err := parse(newest); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}

	if parsed, _ := parse(newest); parsed != example || example.String() != newest {
		t.Errorf("%s is read as %+v, and written as %s", newest, parsed, example)
	}
}

func TestAnnotations_storedFormat(t *testing.T) {
	hash := kata.Hash(dropIn("A"))

	restarted := kata.Restarted{Hash: hash, Unit: service, Before: strings.Repeat("0f", 16), State: kata.Pending}
	checkAnnotation(t, kata.RestartedAnnotation, restarted, kata.ParseRestarted)

	failure := kata.Failure{Hash: hash, Unit: service, Reason: kata.RestartFailed, Message: "exit status 1"}
	checkAnnotation(t, kata.FailureAnnotation, failure, kata.ParseFailure)
}

func TestTarget_leavesNewerRecordsAlone(t *testing.T) {
	for _, key := range []string{kata.RestartedAnnotation, kata.FailureAnnotation} {
		t.Run(key, func(t *testing.T) {
			fx := newFixture(t, t.TempDir())
			source("A")(t, fx)
			fx.set(t, func(o *objects) { o.Keys[key] = statetest.Newer })

			target := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
			result := ensure(t, target)
			statetest.ExpectNewer(t, result.Err)

			if err := target.publishResult(t.Context(), result.Err); err != nil {
				t.Error(err)
			}

			fx.set(t, func(o *objects) {
				if len(o.Log) > 0 {
					t.Errorf("the Node was patched: %v", o.Log)
				}
			})

			if _, err := os.Stat(fx.path()); err == nil || fx.restarts(t) > 0 {
				t.Error("the host was changed")
			}
		})
	}
}
