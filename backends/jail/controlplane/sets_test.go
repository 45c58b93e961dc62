package controlplane

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/test/support/must"
)

func TestCheckSet_evaluatesWithTheSecretsOfTheSet(t *testing.T) {
	f := start(t)

	doc := jailDoc("db", "unused")
	doc.Spec.Image = "registry.example/db:1"
	doc.Spec.Env = []apijail.EnvVar{{
		Name:      "PASSWORD",
		ValueFrom: &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "db", Key: "password"}},
	}}

	password := &apijail.Secret{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.SecretKind,
		Metadata:   apijail.Metadata{Name: "db"},
		StringData: map[string]string{"password": "hunter2"},
	}

	for want, secrets := range map[string][]*apijail.Secret{
		"secret db does not exist":          nil,
		"no node is alive to resolve image": {password},
	} {
		set := jailapi.Set{Jails: []*apijail.Jail{&doc}, Secrets: secrets}

		var verdicts []jailapi.Verdict
		must.Do(f.operator.Call(t.Context(), jailapi.CheckSet, "", set, &verdicts))

		if got := verdicts[0].Refusal; !strings.Contains(got, want) {
			t.Errorf("got %q, want %s", got, want)
		}
	}

	if stored := f.jails(); len(stored) > 0 {
		t.Errorf("the check has stored %+v", stored)
	}
}

func TestLockApplication_endsWhenItsHolderIsRevoked(t *testing.T) {
	f := start(t)

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	method, path := jailapi.Expand(jailapi.LockApplication, "shop")

	held := must.Get(f.client(f.enrol("operator", "eve")).Do(ctx, method, path, nil))
	defer func() { _ = held.Body.Close() }()

	f.expect(jailapi.LockApplication, "shop", nil, "another command")
	f.expect(jailapi.Revoke, "eve", nil, "<nil>")

	if _, err := io.ReadAll(held.Body); err != nil {
		t.Error(err)
	}
}

func TestPreparation_hasNoValueOfTheWorkload(t *testing.T) {
	w := plannedWorkload{Object: application.Of(new(jailDoc("db", "hunter2")))}

	if got := compact(w.preparation(false)); strings.Contains(got, "hunter2") {
		t.Errorf("got %s", got)
	}
}

// No node is alive, so only a tag can give a jail its image.
func TestTags_belongToOneApplication(t *testing.T) {
	const ref = "registry.example/db:1"

	f := start(t)
	f.term.Load().peek(func(c *cluster.Cluster) {
		c.Tags().Move("shop", ref, clusterapi.ResolvedImage{Image: clusterapi.Image{Ref: ref + "@sha256:00"}})
	})

	for name, want := range map[string]string{"shop": "<nil>", "blog": "no node is alive"} {
		doc := jailDoc(name, "unused")
		doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: name}
		doc.Spec.Image = ref
		doc.Spec.RecreateOnChange = true

		f.expect(jailapi.PutJail, name, doc, want)
	}
}

func TestPullSet_tiesADirectoryToTheNodeThatAgreed(t *testing.T) {
	f := start(t)
	f.enrol("node", "a")

	current := f.term.Load()
	capacity := clusterapi.Resources{CPU: 1600, Memory: 16 << 30}
	beat := clusterapi.Heartbeat{Capability: apijail.CapabilityVersion, Address: nodeAddress, Report: &clusterapi.Report{Capacity: capacity}}

	doc := jailDoc("db", "unused")
	doc.Spec.Volumes = []apijail.Volume{{Name: "bound", MountPath: "/data", HostPath: "/srv", Shared: true}}

	for want, onlyImages := range []bool{true, false} {
		must.Get(current.cluster.Heartbeats().Receive("a", beat))
		current.peek(func(c *cluster.Cluster) { c.Tick(0) })

		pull := setPull{request: &request{term: current}, set: &jailapi.Set{OnlyImages: onlyImages}}
		pull.workloads = []*plannedWorkload{{Object: application.Of(&doc), answers: map[string]error{"a": nil}}}
		must.Get(pull.run())

		current.peek(func(c *cluster.Cluster) {
			if got := c.Volumes().List(); len(got) != want {
				t.Errorf("only images: %t: got %v", onlyImages, got)
			}
		})
	}
}
