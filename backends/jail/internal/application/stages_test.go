package application

import (
	"fmt"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestPlan_Stages(t *testing.T) {
	jail := func(name string, spec apijail.Spec) Object {
		return Of(&apijail.Jail{Metadata: apijail.Metadata{Name: name}, Spec: spec})
	}

	secret := func(name string) Object { return Of(&apijail.Secret{Metadata: apijail.Metadata{Name: name}}) }

	ingress := func(name string) Object {
		spec := apijail.IngressSpec{Backend: apijail.Backend{Service: name}}

		return Of(&apijail.Ingress{Metadata: apijail.Metadata{Name: name}, Spec: spec})
	}

	data := []apijail.Volume{{Name: "data"}}
	port := []apijail.Port{{HostPort: 8080}}

	plan := &Plan{
		Store: Objects{
			secret("web"),
			secret("worker"),
			jail("db", apijail.Spec{Volumes: data}),
			jail("worker", apijail.Spec{ImagePullSecrets: []apijail.SecretRef{{Name: "worker"}}, Ports: port}),
			jail("web", apijail.Spec{ImagePullSecrets: []apijail.SecretRef{{Name: "web"}}, DependsOn: []apijail.Dependency{{Name: "db"}}}),
			ingress("web"),
		},
		Remove: Objects{
			jail("old-db", apijail.Spec{Volumes: data}),
			jail("old-worker", apijail.Spec{Ports: port}),
			jail("old-web", apijail.Spec{}),
			ingress("old-web"),
		},
	}

	stages, last := plan.Stages()

	got := fmt.Sprint(stages[0].Remove.IDs(), stages[0].Store.IDs(), stages[1].Remove.IDs(), stages[1].Store.IDs(), last.IDs())
	want := "[jail/old-db jail/old-worker] [secret/web jail/db jail/web] " +
		"[ingress/old-web] [secret/worker jail/worker ingress/web] [jail/old-web]"

	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
