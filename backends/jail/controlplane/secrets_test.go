package controlplane

import (
	"fmt"
	"os"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/docdiff"
	"github.com/tlspu/keel/test/support/must"
)

func TestLoadSecretKey(t *testing.T) {
	set := defaultSettings()
	set.StateDir = t.TempDir()
	path := set.StateDir + "/secret.key"

	set.Store = "etcd"
	if key := must.Get(set.loadSecretKey(t.Context())); key != nil {
		t.Error("each control plane would have its own key")
	}

	set.Store = "bolt"
	sealed := must.Get(must.Get(set.loadSecretKey(t.Context())).Seal("hunter2"))

	if err := must.Get(set.loadSecretKey(t.Context())).Open(sealed, new(string)); err != nil {
		t.Errorf("after a restart: %v", err)
	}

	if mode := must.Get(os.Stat(path)).Mode(); mode != 0o600 {
		t.Errorf("the key has the mode %v", mode)
	}

	must.Do(os.WriteFile(path, []byte("hunter2"), 0o600))

	if _, err := set.loadSecretKey(t.Context()); !strings.Contains(fmt.Sprint(err), "must be 32 random bytes") {
		t.Errorf("a damaged key: %v", err)
	}

	// Its disk may not be mounted yet.
	set.SecretKeyFile = t.TempDir() + "/missing"
	if _, err := set.loadSecretKey(t.Context()); err == nil {
		t.Error("a named file was created")
	}
}

func TestMakeDir_isPrivate(t *testing.T) {
	dir := t.TempDir() + "/state"
	must.Do(makeDir(dir))

	if mode := must.Get(os.Stat(dir)).Mode().Perm(); mode != 0o700 {
		t.Errorf("got the mode %v", mode)
	}
}

func TestCompare_withholdsWhatEitherSideMarks(t *testing.T) {
	spec := func(sensitive bool) apijail.Spec {
		return apijail.Spec{Env: []apijail.EnvVar{{Name: "A"}, {Name: "B", Value: "hunter2", Sensitive: sensitive}}}
	}

	for _, declared := range []bool{false, true} {
		for _, stored := range []bool{false, true} {
			text := compact(docdiff.Compare(spec(declared), spec(stored), true, jailapi.Field{}, nil))
			if strings.Contains(text, "hunter2") == (declared || stored) {
				t.Errorf("declared %t, stored %t: got %s", declared, stored, text)
			}
		}
	}
}

func TestLoadSecretKey_replacesNoUnreadableOne(t *testing.T) {
	set := defaultSettings()
	set.StateDir = t.TempDir()
	must.Do(os.Symlink("secret.key", set.StateDir+"/secret.key"))

	for _, set.Store = range []string{"etcd", "bolt"} {
		if _, err := set.loadSecretKey(t.Context()); !strings.Contains(fmt.Sprint(err), "too many levels") {
			t.Errorf("%s: got %v", set.Store, err)
		}
	}
}

func TestPreparation_hasNoSensitiveValue(t *testing.T) {
	w := plannedWorkload{Object: application.Of(new(jailDoc("app", "hunter2")))}

	if got := compact(w.preparation(false)); strings.Contains(got, "hunter2") {
		t.Errorf("got %s", got)
	}
}
