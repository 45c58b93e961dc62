package kataagent

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

// newStager returns a stager that has read a KataConfig, on a host that already has its content.
func newStager(t *testing.T, kind string) (*stager, node, desiredState) {
	kc := new(v1alpha1.KataConfig)
	kc.Name = "kata"
	kc.Spec.Source = v1alpha1.KataSource{Kind: kind, Namespace: ref.Namespace, Name: ref.Name, Key: ref.Key}
	kc.Spec.RestartService = "a.service"
	kc.Spec.Rollout = &v1alpha1.Rollout{}

	want := desiredState{ref: kc.Ref(), content: dropIn("A")}

	env := nodetest.NewFixture(t).Env
	env.Handlers.Register("file", file.New())

	h, err := nodeconfig.OpenApplier(env)
	if err != nil {
		t.Fatal(err)
	}

	s := &stager{env: env, host: h, annotation: "kata/1", kataConfig: kc, check: func([]byte) error { return nil }}
	s.updates = &update.Manager{Env: env, Catalog: s, Kata: true}
	t.Cleanup(s.close)

	at := env.Root + katasource.Path

	err = errors.Join(
		os.MkdirAll(filepath.Dir(at), 0o755),
		os.WriteFile(at, want.content, 0o600),
		os.Chmod(at, katasource.Perm(want.ref)),
		s.updates.Open(h),
	)
	if err != nil {
		t.Fatal(err)
	}

	return s, node{keys: map[string]string{kata.RolloutAnnotation: s.annotation}}, want
}

func TestStager_enforcesARevisionWithItsOwnPermissions(t *testing.T) {
	for committed, next := range map[string]string{kata.Secret: kata.ConfigMap, kata.ConfigMap: kata.Secret} {
		s, n, want := newStager(t, committed)

		for _, when := range []string{"at first", "while an update waits"} {
			got, err := s.stage(t.Context(), n, want)
			if err != nil || got.enforced == nil {
				t.Fatalf("%s, %s: got %+v, %v", committed, when, got, err)
			}

			if got.enforced.ref.Kind != committed || !bytes.Equal(got.enforced.content, dropIn("A")) {
				t.Errorf("%s, %s: enforces %+v", committed, when, got.enforced)
			}

			s.kataConfig.Spec.Source.Kind = next
			want = desiredState{ref: s.kataConfig.Ref(), content: dropIn("B")}
		}
	}
}

func TestStager_refusesASourceThatOnlyTheNodeNames(t *testing.T) {
	s, n, want := newStager(t, kata.Secret)
	want.ref.Name = "other"

	if _, err := s.stage(t.Context(), n, want); !strings.Contains(fmt.Sprint(err), "has changed") {
		t.Errorf("got %v", err)
	}

	if s.Deleted(v1alpha1.KataRolloutPrefix + "kata") {
		t.Error("a rollout that is unknown counts as deleted")
	}
}
