// Package ingress serves the Ingresses of one node with nginx in a system-managed jail.
package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/backends/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// Options of a Controller.
type Options struct {
	Jail         *apijail.Jail // from JailSpec
	Files        *host.Tree    // the directory that Jail mounts
	Manager      *jail.Manager
	Jails        driver.Jails
	Certificates *acme.Manager
	Simulated    bool // the driver cannot run nginx
	Log          *slog.Logger
	Now          func() time.Time
}

// A Controller converges nginx and the certificates to the assignments of a node.
type Controller struct {
	options Options
	nginx   nginx
	wake    chan struct{}
	desired atomic.Pointer[desired]
	report  atomic.Pointer[clusterapi.IngressReport]
}

type desired struct {
	*clusterapi.Assignments
	services map[string]clusterapi.Endpoints
}

const syncInterval, waitInterval = 5 * time.Second, 250 * time.Millisecond

// New does no I/O. Jail must be valid.
func New(o Options) *Controller {
	percent, _ := o.Jail.Spec.Resources.CPU.Percent()
	c := &Controller{options: o, wake: make(chan struct{}, 1), nginx: nginx{
		server: &jailServer{Options: o}, files: files{o.Files}, workers: (percent + 99) / 100, log: o.Log, rejected: map[string]error{},
	}}
	c.report.Store(&clusterapi.IngressReport{ACME: o.Certificates.Provider != nil})
	return c
}

// Update sets the desired state without blocking. Until both parts are known, nginx is left as it
// is. The arguments must not be modified afterwards.
func (c *Controller) Update(a *clusterapi.Assignments, network clusterapi.Network) {
	if a == nil || !network.ClusterCIDR.IsValid() {
		return
	}
	c.desired.Store(&desired{a, network.Services})
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Report returns the result of the last pass. It is safe for concurrent use.
func (c *Controller) Report() clusterapi.IngressReport { return *c.report.Load() }

// Run works until ctx is done, and calls changed whenever the Report changes. nginx keeps running.
func (c *Controller) Run(ctx context.Context, changed func()) {
	defer c.options.Certificates.Wait()
	for ctx.Err() == nil {
		interval, before := syncInterval, c.Report()
		if d := c.desired.Load(); d != nil && c.sync(ctx, d) {
			interval = waitInterval
		}
		if !reflect.DeepEqual(before.States, c.Report().States) {
			changed()
		}
		select {
		case <-ctx.Done():
		case <-c.wake:
		case <-c.options.Certificates.Changed():
		case <-time.After(interval):
		}
	}
}

// sync makes one pass, and reports whether the next should follow soon.
func (c *Controller) sync(ctx context.Context, d *desired) (waiting bool) {
	states, err := c.converge(ctx, d)
	if errors.Is(err, errIsolated) {
		states, err = c.converge(ctx, d)
	}
	if ctx.Err() != nil {
		return false
	}
	r := c.Report()
	owners, listErr := c.nginx.files.pairs()
	if listErr == nil {
		r.Synced = d.Position
	}
	for _, name := range owners {
		if _, assigned := states[name]; !assigned {
			states[name] = clusterapi.IngressState{}
		}
	}
	_, waiting = errors.AsType[waitError](err)
	for name, s := range states {
		if waiting {
			s.Message = err.Error()
		} else if err != nil {
			s.LastError = report.OneLine(err)
		}
		if err != nil { // a newer certificate may not be in use
			s.Ready, s.Expires = false, r.States[name].Expires
		}
		if s.LastError != "" && s.LastError != r.States[name].LastError {
			c.options.Log.Warn("ingress has an error", "ingress", name, "err", s.LastError)
		}
		s.Generation = d.Ingresses[name].Generation
		states[name] = s
	}
	r.States = states
	c.report.Store(&r)
	return waiting
}

// converge returns the state of every assigned Ingress, and an error that affects all of them.
func (c *Controller) converge(ctx context.Context, d *desired) (map[string]clusterapi.IngressState, error) {
	states, requests := map[string]clusterapi.IngressState{}, map[string]acme.Request{}
	var valid []apijail.Ingress
	for _, name := range slices.Sorted(maps.Keys(d.Ingresses)) {
		// Fields go into nginx.conf verbatim, and a newer control plane may allow more.
		doc := d.Ingresses[name].Ingress
		err := doc.Validate().Err()
		if states[name] = (clusterapi.IngressState{LastError: report.OneLine(err)}); err != nil {
			continue
		}
		if valid = append(valid, doc); doc.Spec.TLS.Email != "" {
			requests[doc.Metadata.Name] = acme.Request{Hosts: doc.Spec.Hosts(), Email: doc.Spec.TLS.Email}
		}
	}
	if c.options.Simulated {
		return states, errors.New("the memory driver cannot run nginx: use a Linux or FreeBSD node")
	}
	issued := c.options.Certificates.Sync(ctx, requests)
	installed, err := c.nginx.files.installed()
	if err != nil {
		return states, err
	}
	sites := make([]site, len(valid))
	for i, doc := range valid {
		name := doc.Metadata.Name
		cert := c.certificate(&doc, issued[name])
		// The previous certificate serves until its successor is usable.
		sites[i] = newSite(name, doc.Spec.Hosts(), cmp.Or(cert.Pair, installed[name]))
		var backendErr error
		sites[i].Routes, backendErr = resolve(doc.Spec.Routes(), d.services)
		states[name] = describe(sites[i], cert, backendErr, c.options.Now())
	}
	return states, c.nginx.serve(ctx, sites)
}

// certificate returns the declared certificate of an Ingress, unless nginx has rejected it.
func (c *Controller) certificate(doc *apijail.Ingress, cert acme.Status) acme.Status {
	var err error
	if tls := doc.Spec.TLS; tls.Email == "" {
		cert.Current = true
		cert.Pair, err = acme.ParsePair([]byte(tls.Certificate + "\n" + tls.Key + "\n"))
	}
	if cert.Pair != nil {
		err = c.nginx.rejected[pairFile(doc.Metadata.Name, cert.Pair)]
	}
	if err != nil {
		return acme.Status{LastError: err.Error()}
	}
	return cert
}

// resolve returns all routes, and the first reason why one of them cannot work.
func resolve(declared []apijail.Route, services map[string]clusterapi.Endpoints) (routes []route, err error) {
	for _, d := range declared {
		r, service := route{Prefix: d.Prefix, Service: d.Backend.Service}, services[d.Backend.Service]
		if int(service.VIP.Port()) != d.Backend.Port {
			err = cmp.Or(err, fmt.Errorf("there is no service %s with port %d: apply it", r.Service, d.Backend.Port))
		} else if r.VIP = service.VIP; len(service.Replicas) == 0 {
			err = cmp.Or(err, fmt.Errorf("service %s has no ready replica: see keel get services", r.Service))
		}
		routes = append(routes, r)
	}
	return routes, err
}

// describe returns the state that a site has once nginx serves it.
func describe(s site, cert acme.Status, problem error, now time.Time) (state clusterapi.IngressState) {
	if s.pair != nil {
		leaf := s.pair.Leaf
		if state.Expires = leaf.NotAfter; now.After(leaf.NotAfter) || now.Before(leaf.NotBefore) {
			problem = fmt.Errorf("the certificate is only valid from %s to %s", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
		}
	}
	if state.Ready = cert.Current && problem == nil; !cert.Current {
		state.Message = "waiting for a certificate"
	}
	if cert.LastError != "" {
		problem = errors.Join(problem, errors.New(cert.LastError))
	}
	state.LastError = report.OneLine(problem)
	return state
}
