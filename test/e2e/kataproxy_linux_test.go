package e2e

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"

	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/await"
)

// pausingProxy is a proxy that can pause the agent around its Node patches. Patch n has two
// breakpoints: 2n-1 before the request is forwarded, and 2n before the response is
// returned.
type pausingProxy struct {
	http.RoundTripper

	mu          sync.Mutex
	breakpoints int           // since the last call of stop
	at          int           // the breakpoint to stop at; 0: none
	stopped     chan struct{} // closed at that breakpoint
	resume      chan error    // resumes the agent; an error drops the request or response
}

// newPausingProxy connects the agent through a pausingProxy.
func newPausingProxy(a *agent) *pausingProxy {
	a.Helper()
	next, err := rest.TransportFor(a.WithToken("")) // the agent sends its own
	if err != nil {
		a.Fatal(err)
	}
	target, err := url.Parse(a.URL)
	if err != nil {
		a.Fatal(err)
	}
	p := &pausingProxy{RoundTripper: next, resume: make(chan error)}
	quiet := log.New(io.Discard, "", 0) // killed agents leave broken connections
	s := httptest.NewUnstartedServer(&httputil.ReverseProxy{Transport: p, ErrorLog: quiet, Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }})
	s.Config.ErrorLog = quiet
	s.StartTLS()
	a.Cleanup(func() {
		p.stop(0)
		s.CloseClientConnections()
		s.Close()
	})
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(a.account, "ca.crt"), ca, 0o600); err != nil {
		a.Fatal(err)
	}
	address, err := url.Parse(s.URL)
	if err != nil {
		a.Fatal(err)
	}
	a.env = []string{"KUBERNETES_SERVICE_HOST=" + address.Hostname(), "KUBERNETES_SERVICE_PORT=" + address.Port()}
	return p
}

func (p *pausingProxy) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPatch || r.URL.Path != "/api/v1/nodes/"+kataNode {
		return p.RoundTripper.RoundTrip(r)
	}
	if err := p.pass(); err != nil {
		return nil, err
	}
	// Removing the label may kill the agent before the response arrives.
	response, err := p.RoundTripper.RoundTrip(r.WithContext(context.WithoutCancel(r.Context())))
	if err != nil {
		return nil, err
	}
	if err := p.pass(); err != nil {
		return nil, errors.Join(err, response.Body.Close())
	}
	return response, nil
}

// pass waits if this is the breakpoint to stop at.
func (p *pausingProxy) pass() error {
	p.mu.Lock()
	p.breakpoints++
	stops, stopped, resume := p.breakpoints == p.at, p.stopped, p.resume
	p.mu.Unlock()
	if !stops {
		return nil
	}
	close(stopped)
	return <-resume
}

// breakpoint returns the number of breakpoints since the last call of stop.
func (p *pausingProxy) breakpoint() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.breakpoints
}

// stop sets the next breakpoint, counted from now, and resumes a paused agent.
func (p *pausingProxy) stop(at int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.resume)
	p.breakpoints, p.at, p.stopped, p.resume = 0, at, make(chan struct{}), make(chan error, 1)
}

// pauseAt makes a change and waits until the agent reaches a breakpoint.
func (kf *kataFixture) pauseAt(at int, change func()) {
	kf.Helper()
	kf.pausingProxy.stop(at)
	change()
	await.Until(kf.T, fmt.Sprintf("the agent gets to breakpoint %d of its PATCHes", at), func() bool {
		kf.kubelet()
		select {
		case <-kf.pausingProxy.stopped:
			return true
		default:
			return false
		}
	})
}

// breakpoint describes a breakpoint.
func breakpoint(at int) string {
	return fmt.Sprintf("%s PATCH %d", []string{"after", "before"}[at%2], (at+1)/2)
}

// A killStep is a step in which the agent can be killed.
type killStep struct {
	kataStep
	patches int // of the Node, without a kill; 0: do not kill the agent
}

// countKilled repeats the steps, killing the agent at each breakpoint in turn. The first
// step must have the most patches.
func (kf *kataFixture) countKilled(with string, list []killStep) {
	kf.Helper()
	last := 0 // breakpoint of the previous step; 0: unknown
	check := func() {
		if n := kf.pausingProxy.breakpoint(); last > 0 && n != last {
			kf.Errorf("the agent sent %d PATCHes after the last one that this test knows: add them to the step", (n-last+1)/2)
		}
		last = 0
	}
	var steps []kataStep
	for at := 1; at <= 2*list[0].patches; at++ {
		for _, s := range list {
			step := s.kataStep
			step.do = func() { check(); s.do() }
			if at <= 2*s.patches {
				step.name = "killed " + breakpoint(at) + " of " + s.name
				step.do = func() {
					check()
					kf.pauseAt(at, s.do)
					if err := kf.process.KillAll(); err != nil {
						kf.Fatal(err)
					}
					kf.pausingProxy.resume <- errors.New("the agent was killed")
					if at == 2*s.patches {
						last = at
					}
				}
			}
			steps = append(steps, step)
		}
	}
	kf.expectRestarts(with+", an agent is killed between every two actions", steps)
	check()
}

// betweenActions kills the agent, or removes the reference, between every two actions.
func (kf *kataFixture) betweenActions() {
	kf.Helper()
	const one, two = "version = 2\n", "version = 3\n"
	kf.install(k0sVariants[2].unit) // a restart itself kills no agent
	deliver := func() { kf.content(one); kf.optIn() }
	kf.countKilled("annotations as 5-Spot writes them", []killStep{
		{kataStep{"a first reference", deliver, one, true, 1}, 3},
		{kataStep{"new content", func() { kf.content(two) }, two, true, 1}, 2},
		{kataStep{"a deleted source", kf.remove, "", true, 1}, 2},
		{kataStep{"its removed reference", kf.clear, "", false, 0}, 1},
		{kataStep{"a new reference", deliver, one, true, 1}, 0},
		{kataStep{"a removed reference", kf.clear, "", false, 1}, 2},
	})
	var races []kataStep
	for at := 1; at <= 4; at++ {
		races = append(races, kataStep{"a new reference", deliver, one, true, 1},
			kataStep{"no source, no reference " + breakpoint(at), func() { kf.pauseAt(at, kf.remove); kf.clear(); kf.pausingProxy.resume <- nil }, "", false, 1})
	}
	kf.expectRestarts("the source is deleted, and the reference while the agent works", races)
	end := kf.controller()
	kf.countKilled("Keel's controller", []killStep{
		{kataStep{"a KataConfig", func() { kf.awaitDeleted(); kf.content(one); kf.createKataConfig() }, one, true, 1}, 3},
		{kataStep{"new content", func() { kf.content(two) }, two, true, 1}, 2},
		{kataStep{"its deletion", kf.deleteKataConfig, "", false, 1}, 2},
	})
	kf.awaitDeleted()
	end()
}

// controllerFirst deletes the source. The controller removes the reference before an agent
// sees that.
func (kf *kataFixture) controllerFirst() (end func()) {
	kf.Helper()
	if err := kf.process.KillAll(); err != nil {
		kf.Fatal(err)
	}
	kf.remove()
	return kf.released()
}

// bothAtOnce deletes the source. The controller removes the reference after the agent has
// removed the file, and before it has recorded that.
func (kf *kataFixture) bothAtOnce() (end func()) {
	kf.Helper()
	kf.pauseAt(1, kf.remove)
	if text := kf.file(); text != "" {
		kf.Errorf("the agent has not removed the file: %q", text)
	}
	end = kf.released()
	kf.pausingProxy.resume <- nil
	return end
}

// released starts the controller, which reads the source at once, and waits until it has
// removed the reference.
func (kf *kataFixture) released() (end func()) {
	kf.Helper()
	end = kf.controller()
	await.Until(kf.T, "the controller removes the reference", func() bool { return kf.keys()[kata.RefAnnotation] == "" })
	return end
}
