package controlplane

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/backends/jail/agent/ingress"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

// idleProxy stands in for the relay, which no client uses here.
type idleProxy struct{}

func (idleProxy) Update(context.Context, proxy.Config) (proxy.Problems, error) { return nil, nil }

// runMember runs the node x, with a real member and jail manager on a simulated host.
func (f *fixture) runMember() *manager.Manager {
	ctx := f.Context()
	log := slog.New(slog.DiscardHandler)
	tempTree := func() *host.Tree {
		tree := must.Get(host.OpenTree(f.TempDir()))
		f.Cleanup(func() { _ = tree.Close() })

		return tree
	}

	credentials := f.enrol("node", "x")
	subnet := must.Get(clusterclient.Load(f.settings.StateDir + "/x")).Subnet

	machine := memory.New(f.TempDir(), time.Now)
	must.Do(machine.AddImage(ctx, "zroot/keel/base/app"))
	images := must.Get(image.Open(image.Options{Now: time.Now, Driver: machine.Driver(), Parent: "zroot/keel", Dir: f.TempDir()}))
	f.Cleanup(func() { _ = images.Close() })

	manager := must.Get(manager.NewManager(ctx, manager.Options{
		Driver: machine.Driver(),
		Store:  manager.NewStore(tempTree()),
		Images: images,
		Pool:   "zroot",
		Node:   "x",
		Subnet: subnet,
		Now:    time.Now,
		Done:   func(drift.Result) {},
	}))

	node := must.Get(member.New(member.Options{
		Client:    f.client(credentials),
		Name:      "x",
		Address:   nodeAddress,
		Subnet:    subnet,
		Capacity:  clusterapi.Resources{CPU: 1600, Memory: 16 << 30},
		StateFile: f.TempDir() + "/state",
		Proxy:     idleProxy{},
		Manager:   manager,
		Ingress: ingress.New(ingress.Options{
			Manager:      manager,
			Traffic:      ingress.NewTraffic(nil, nil, time.Now),
			Jail:         new(apijail.Jail),
			Files:        tempTree(),
			Certificates: acme.NewManager(acme.Options{}),
			Unsupported:  machine.Driver().NoIngress,
			Log:          log,
		}),
		Log: log,
		Now: time.Now,
	}))

	var running sync.WaitGroup
	f.Cleanup(running.Wait)
	running.Go(func() { _ = manager.Run(ctx) })
	running.Go(func() { node.Run(ctx) })

	return manager
}

// await polls an endpoint until the description of its response contains a text.
func await[T any](f *fixture, pattern, name, want string, describe func(T) string) {
	f.Helper()

	f.eventually(func() error {
		var response T
		if err := f.operator.Call(f.Context(), pattern, name, nil, &response); err != nil {
			return err
		}

		if got := describe(response); !strings.Contains(got, want) {
			return fmt.Errorf("%s is %q, want %q", name, got, want)
		}

		return nil
	})
}

func TestNewerControlPlane_neitherSendsNorStopsWhatAnAgentDoesNotUnderstand(t *testing.T) {
	const tooOld = "the agent on x is too old for the field workingDir"

	// This control plane is a release in which workingDir is new.
	f := newFixture(t)
	f.config.Requirements.Jail = func(spec apijail.Spec) (int, string) {
		if spec.WorkingDir != "" {
			return apijail.CapabilityVersion + 1, "workingDir"
		}

		return spec.RequiredCapability()
	}
	f.start()
	manager := f.runMember()

	awaitJail := func(name, want string) {
		await(f, jailapi.GetJail, name, want, func(s jailapi.JailStatus) string {
			return fmt.Sprintf("%s, ready %t: %s", s.Phase, s.Ready, s.Message)
		})
	}
	awaitService := func(want string) {
		await(f, jailapi.GetService, "web", want, func(s clusterapi.Service) string {
			return fmt.Sprintf("converged %t, %d serving: %s", s.Converged, len(s.Endpoints), s.Message)
		})
	}

	app := jailDoc("app", "")
	web := apijail.Service{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.ServiceKind,
		Metadata:   apijail.Metadata{Name: "web"},
		Spec:       apijail.ServiceSpec{Replicas: 1, Port: 80, Template: app.Spec, UpdateStrategy: apijail.RollingUpdate},
	}
	web.Spec.MinReadySeconds = new(0)
	f.expect(jailapi.PutJail, "app", app, "<nil>")
	f.expect(jailapi.PutService, "web", web, "<nil>")
	awaitJail("app", "Running, ready true")
	awaitService("converged true")

	onHost := func() (jails string) {
		for _, s := range manager.Status() {
			if s.Name != "later" {
				jails += fmt.Sprintln(s.Name, s.Phase, s.StartedAt, s.Record.Deleting, s.Record.Spec.Spec.WorkingDir)
			}
		}

		return jails
	}
	before := onHost()

	app.Spec.WorkingDir = "/srv"
	web.Spec.Template.WorkingDir = "/srv"
	f.expect(jailapi.PutJail, "app", app, "<nil>")
	f.expect(jailapi.PutService, "web", web, "<nil>")

	// apply --wait waits for Ready and Converged, and diff compares them too.
	awaitJail("app", "Pending, ready false: "+tooOld)
	awaitJail("web-1", "Pending, ready false: no node fits: "+tooOld)
	awaitService("converged false, 1 serving: web-1: no node fits: " + tooOld)

	var comparison jailapi.Comparison
	must.Do(f.operator.Call(t.Context(), jailapi.DiffJail, "app", app, &comparison))
	if converged := comparison.Observed[0]; converged.Value != false {
		t.Errorf("diff is clean: %+v", converged)
	}

	// Once a later jail runs, the agent has acted on the assignments with the withheld one.
	must.Do(f.put("later"))
	awaitJail("later", "Running, ready true")
	if after := onHost(); after != before {
		t.Errorf("the jails changed from\n%s to\n%s", before, after)
	}

	// It can still be deleted.
	f.expect(jailapi.DeleteJail, "app", nil, "<nil>")
	await(f, jailapi.GetJails, "", "first: later", func(all []jailapi.JailStatus) string { return "first: " + all[0].Name })
}
