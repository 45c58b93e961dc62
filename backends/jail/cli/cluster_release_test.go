package cli_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/must"
)

const (
	works   = "[/app]"
	crashes = "[/exit, '1', after, 500ms]"
	site    = "x-keel: {ingress: {host: shop.test, port: 80, protocol: HTTP}}"
)

// A clusterShop is the Compose application shop on a simulatedCluster.
type clusterShop struct {
	*simulatedCluster

	t *testing.T
}

func startClusterShop(t *testing.T, services ...string) clusterShop {
	t.Parallel()

	s := clusterShop{startSimulatedCluster(t), t}
	s.succeeds("", services...)

	return s
}

// service returns one service of a Compose file.
func service(name, command string, keys ...string) string {
	const common = "image: 'localhost/app:1', tmpfs: [/cache], restart: always, deploy: {update_config: {monitor: 1s}}"

	return fmt.Sprintf("%s: {%s, command: %s, %s}", name, common, command, strings.Join(keys, ", "))
}

// up deploys the services, and returns the output with the error.
func (s clusterShop) up(flags string, services ...string) (string, error) {
	project := s.node.writeProject(strings.Join(services, ", "))
	out, err := s.keel(s.t.Context(), "compose up --detach --remove-orphans "+flags+project)

	return fmt.Sprintln(out, err), err
}

func (s clusterShop) succeeds(flags string, services ...string) {
	s.t.Helper()

	if out, err := s.up(flags, services...); err != nil {
		s.t.Fatal(out)
	}
}

func (s clusterShop) fails(want, flags string, services ...string) {
	s.t.Helper()

	if out, err := s.up(flags, services...); err == nil || !strings.Contains(out, want) {
		s.t.Fatalf("want %q, got %s", want, out)
	}
}

// has checks the Services, each with its revision, and the backends of the Ingresses.
func (s clusterShop) has(want string) {
	s.t.Helper()

	var services []clusterapi.Service
	var ingresses []clusterapi.Ingress

	must.NoError(s.t, s.operator.Call(s.t.Context(), jailapi.GetServices, "", nil, &services))
	must.NoError(s.t, s.operator.Call(s.t.Context(), jailapi.GetIngresses, "", nil, &ingresses))

	var got []string

	for _, service := range services {
		got = append(got, fmt.Sprint(service.Name, "@", service.Revision))
	}

	for _, ingress := range ingresses {
		got = append(got, "->"+ingress.Backend.Service)
	}

	if strings.Join(got, " ") != want {
		s.t.Fatalf("the cluster has %s, want %s", got, want)
	}
}

func TestClusterRelease_endsAfterABadSite(t *testing.T) {
	s := startClusterShop(t, service("web", works, site), service("worker", works))
	bad := []string{service("web", crashes, site), service("worker", "[/next]")}

	s.fails("was rolled back", "", bad...)
	s.has("shop-web@1 shop-worker@1 ->shop-web")

	s.fails("would repeat revision 2, which was rolled back", "", bad...)
	s.fails("revision 3 was rolled back", "--retry", bad...)

	s.fails("has halted", "", service("site", crashes, site), service("worker", "[/next]"))
	s.has("shop-site@1 shop-web@1 shop-worker@1 ->shop-web")
}

func TestClusterRelease_needsRetryToResumeAHaltedUpdate(t *testing.T) {
	const data = "volumes: [/data]"

	s := startClusterShop(t, service("db", works, data))
	bad := service("db", crashes, data)

	s.fails("revision 2 has halted", "", bad)
	s.fails("would repeat revision 2, which has halted", "", bad)
	s.fails("revision 2 has halted", "--retry", bad)

	t.Log("the way back that keel compose rollback names")

	if _, err := s.keel(t.Context(), "compose rollback --project-directory=$DIR"); !strings.Contains(fmt.Sprint(err), "up --remove-orphans") {
		t.Errorf("got %v", err)
	}

	s.succeeds("", service("db", works, data))
	s.has("shop-db@3")
}

func TestClusterRelease_keepsTheOrphanUntilTheIngressHasSwitched(t *testing.T) {
	s := startClusterShop(t, service("web", works, site))

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	project := s.node.writeProject(service("site", works, site))
	ended := make(chan error, 1)

	go func() {
		_, err := s.keel(ctx, "compose up --detach --remove-orphans"+project)
		ended <- err
	}()

	// The memory driver runs no nginx, so the node reports that it cannot switch.
	await.Until(t, "the node's report on the new Ingress", func() bool {
		var ingress clusterapi.Ingress
		must.NoError(t, s.operator.Call(t.Context(), jailapi.GetIngress, "shop-shop-test", nil, &ingress))

		return ingress.Backend.Service == "shop-site" && ingress.LastError != ""
	})

	interrupt()
	<-ended

	var orphan clusterapi.Service
	if err := s.operator.Call(t.Context(), jailapi.GetService, "shop-web", nil, &orphan); err != nil || orphan.Deleting {
		t.Errorf("got %v and %+v", err, orphan)
	}
}

func TestClusterRelease_startsAllServicesOfANewApplication(t *testing.T) {
	t.Parallel()

	s := clusterShop{startSimulatedCluster(t), t}

	s.fails("has halted", "", service("web", crashes, site), service("db", works))
	s.has("shop-db@1 shop-web@1 ->shop-web")
}
