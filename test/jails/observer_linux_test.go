package jails

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/core/wait"
)

const (
	// recoveryTime is how long requests may fail after a fault of a jail, a host or the network.
	recoveryTime = 10 * time.Second

	requestInterval = 200 * time.Millisecond

	// streak successes in a row have been to every replica.
	streak = 6

	// clientCommand is what runs in the jail on each node from which requests are sent.
	clientCommand = "sleep 1000d"
)

// An observer uses the services of a cluster as their users do. It never asks Keel for anything.
type observer struct {
	cluster

	probes  []*probe
	clients [3]atomic.Pointer[client]

	lastRow atomic.Int64
	rows    sync.Map // those that the database has acknowledged, by name
}

// A client is a jail as it runs during one boot of its node.
type client struct {
	node host
	pid  int
}

// A probe repeats one kind of request.
type probe struct {
	node    int // the index of the client's node, or of that with the Ingress
	service string
	name    string

	mu        sync.Mutex
	requests  int
	successes int // in a row
	failures  []failure
}

type failure struct {
	at  time.Time // when it ended
	err error
}

// observe starts sending requests to each service from each node, and to the Ingress from outside.
func (c cluster) observe() *observer {
	o := &observer{cluster: c}

	ctx, cancel := context.WithCancel(c.Context())
	var running sync.WaitGroup

	c.Cleanup(func() {
		cancel()
		running.Wait()
	})

	start := func(p *probe, request func(context.Context) error) {
		o.probes = append(o.probes, p)
		running.Go(func() { p.repeat(ctx, request) })
	}

	for node := range c.nodes {
		o.findClient(node)
		from := o.fromJail(node)

		for _, service := range []string{"web", "fast", "db"} {
			p := &probe{node: node, service: service, name: fmt.Sprintf("%s from node-%d", service, node+1)}
			start(p, func(ctx context.Context) error {
				if service == "db" {
					return o.writeRow(ctx, from)
				}

				return expectPage(ctx, from, "http://"+service+".svc.keel./")
			})
		}
	}

	outside := c.fromOutside()
	start(&probe{service: "web", name: "the Ingress"}, func(ctx context.Context) error {
		return expectPage(ctx, outside, "https://shop.example.net/")
	})

	o.awaitStreaks(time.Minute, nobody)
	o.takeFailures()

	return o
}

// findClient must be called again after a node has booted.
func (o *observer) findClient(node int) {
	const find = "pgrep -xf '" + clientCommand + "'"

	booted := o.nodes[node]
	booted.eventually(find)

	pid, err := strconv.Atoi(booted.sh(find))
	o.must(err)

	booted.Host = new(*booted.Host) // a reboot changes the original
	o.clients[node].Store(&client{node: booted, pid: pid})
}

// fromJail resolves names and connects as a jail on a node does.
func (o *observer) fromJail(node int) *http.Transport {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		from := o.clients[node].Load()

		return from.node.DialFrom(ctx, from.pid, network, address)
	}

	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dial(ctx, network, "10.79.0.1:53")
	}}

	return &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			name, port, _ := net.SplitHostPort(address)

			vips, err := resolver.LookupNetIP(ctx, "ip4", name)
			if err != nil {
				return nil, err
			}

			return dial(ctx, network, net.JoinHostPort(vips[0].Unmap().String(), port))
		},
	}
}

// fromOutside connects to the Ingress on node-1.
func (c cluster) fromOutside() *http.Transport {
	return &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return c.network.DialContext(ctx, network, "192.0.2.11:443")
		},
	}
}

// send returns the body of a successful response.
func send(ctx context.Context, through *http.Transport, method, url, body string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTime+2*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}

	res, err := through.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	text, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("status %s", res.Status)
	}

	return string(text), err
}

func expectPage(ctx context.Context, through *http.Transport, url string) error {
	page, err := send(ctx, through, http.MethodGet, url, "")
	if err == nil && !strings.HasPrefix(page, "version-") {
		err = fmt.Errorf("got the page %q", page)
	}

	return err
}

func (o *observer) writeRow(ctx context.Context, through *http.Transport) error {
	row := fmt.Sprint("row-", o.lastRow.Add(1))

	_, err := send(ctx, through, http.MethodPut, "http://db.svc.keel./"+row, row)
	if err == nil {
		o.rows.Store(row, true)
	}

	return err
}

// checkRows fails if the database lacks a row that it has acknowledged. It returns their number.
func (o *observer) checkRows() int {
	o.Helper()

	var acknowledged []string
	for row := range o.rows.Range {
		acknowledged = append(acknowledged, row.(string))
	}

	listing, err := send(o.Context(), o.fromJail(0), http.MethodGet, "http://db.svc.keel./", "")
	o.must(err)

	stored := map[string]bool{}
	for word := range strings.SplitSeq(listing, `"`) {
		stored[word] = true
	}

	for _, row := range acknowledged {
		if !stored[row] {
			o.Fatalf("%s is lost", row)
		}
	}

	return len(acknowledged)
}

func (p *probe) repeat(ctx context.Context, request func(context.Context) error) {
	for wait.Sleep(ctx, requestInterval) == nil {
		err := request(ctx)

		p.mu.Lock()
		p.requests++
		p.successes++

		if err != nil {
			p.successes = 0
			p.failures = append(p.failures, failure{at: time.Now(), err: err})
		}
		p.mu.Unlock()
	}
}

// An excuse selects the probes whose client is gone, or that can reach no working replica.
type excuse func(*probe) bool

func nobody(*probe) bool { return false }

// awaitStreaks waits until each probe has had a streak of successes from now on.
func (o *observer) awaitStreaks(timeout time.Duration, excused excuse) {
	o.Helper()

	for _, p := range o.probes {
		p.mu.Lock()
		p.successes = 0
		p.mu.Unlock()
	}

	for _, p := range o.probes {
		err := wait.Poll{Interval: requestInterval, Timeout: timeout}.Until(o.Context(), func() (bool, error) {
			p.mu.Lock()
			defer p.mu.Unlock()

			return excused(p) || p.successes >= streak, nil
		})
		if err != nil {
			o.Fatalf("%s does not recover within %s: %v", p.name, timeout, last(o.takeFailures()[p]).err)
		}
	}
}

func last(failures []failure) failure {
	if len(failures) == 0 {
		return failure{}
	}

	return failures[len(failures)-1]
}

func (o *observer) takeFailures() map[*probe][]failure {
	all := map[*probe][]failure{}

	for _, p := range o.probes {
		p.mu.Lock()
		if len(p.failures) > 0 {
			all[p] = p.failures
		}

		p.failures = nil
		p.mu.Unlock()
	}

	return all
}

// expectNoFailure checks the requests since the last check.
func (o *observer) expectNoFailure(during string) {
	o.Helper()
	o.awaitStreaks(time.Minute, nobody)

	for p, failures := range o.takeFailures() {
		o.Errorf("%s: %s has failed %d times, first at %s with: %v",
			during, p.name, len(failures), failures[0].at.Format(time.TimeOnly), failures[0].err)
	}
}

// expectRecovery checks that no request has failed later than recoveryTime after a fault.
func (o *observer) expectRecovery(during string, fault time.Time, excused excuse) {
	o.Helper()
	o.awaitStreaks(time.Minute, excused)

	for p, failures := range o.takeFailures() {
		if latest := last(failures); !excused(p) && latest.at.Sub(fault) > recoveryTime {
			o.Errorf("%s: %s still failed after %s: %v", during, p.name, latest.at.Sub(fault), latest.err)
		}
	}
}

// requests returns how many have been sent.
func (o *observer) requests() (total int) {
	for _, p := range o.probes {
		p.mu.Lock()
		total += p.requests
		p.mu.Unlock()
	}

	return total
}
