package regression

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/wait"
)

// This file finds a proxy that was pointed from a backend that accepts connections to one that does not. The proxy's own
// test passes such a file. A document root counts as a backend too, which works if it has content.
//
// Keel connects only to the addresses that a change has added or removed. It sends no request through the proxy: the
// answer could not tell a typo from a maintenance page, and would say nothing before the proxy's next reload.

const (
	// backendPatience is how long a new backend may take to listen, because the same change may have started it.
	backendPatience = 30 * time.Second
	dialTimeout     = 3 * time.Second

	// maxBackends bounds the addresses that one change may add or remove. A larger change gets no verdict.
	maxBackends = 64

	// maxSocketPath is what every supported system can connect to.
	maxSocketPath = 103

	backendsSuffix = "#backends"
)

// A proxy describes where the configuration of a program names its backends.
type proxy struct {
	// config is a script that prints the whole configuration.
	config string
	// backend matches a directive, and has the address as its group.
	backend *regexp.Regexp
	// root, if set, does the same for a document root.
	root *regexp.Regexp
}

var (
	nginxBackend   = regexp.MustCompile(`\b(?:(?:proxy|fastcgi|uwsgi|scgi|grpc)_pass|server)\s+["']?([^\s;{"']+)`)
	apacheBackend  = regexp.MustCompile(`(?mi)^\s*(?:ProxyPass|ProxyPassMatch|BalancerMember|SetHandler)\s.*?(unix:/[^\s"|]+|\w+://[^\s"/]+)`)
	haproxyBackend = regexp.MustCompile(`(?m)^\s*server\s+\S+\s+(\S+)`)
)

// Backends counts how often a configuration names each address, which is HOST:PORT, the path of a socket, or the path
// of a document root with a final slash.
type Backends map[string]int

func (p proxy) parse(config string) Backends {
	found := Backends{}

	for _, match := range p.backend.FindAllStringSubmatch(config, -1) {
		found[addressOf(match[1])]++
	}

	if p.root != nil {
		for _, match := range p.root.FindAllStringSubmatch(config, -1) {
			found[path.Clean(match[1])+"/"]++
		}
	}

	return found
}

// addressOf returns an address without a port if the text has none, or cannot be parsed.
func addressOf(text string) string {
	if _, socket, isSocket := strings.Cut(text, "unix:"); isSocket {
		socket, _, _ = strings.Cut(socket, ":") // nginx allows a URI to follow
		return path.Clean(socket)
	}

	if !strings.Contains(text, "://") {
		text = "//" + text
	}

	u, err := url.Parse(text)
	if err != nil {
		return ":"
	}

	defaults := map[string]string{"http": "80", "https": "443"}

	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaults[u.Scheme]))
}

// ProgramOf returns the name of the check of the program that the named check is about.
func ProgramOf(check string) string { return strings.TrimSuffix(check, backendsSuffix) }

// BackendCheck returns the check that a proxy has lost no backend that accepts connections to one that does not. Its first
// run stores the backends in before, under its name, unless they are there already. Repeat it after all restarts.
func (h Host) BackendCheck(of ProgramCheck, before map[string]Backends) (_ ProgramCheck, isProxy bool) {
	if of.proxy == nil {
		return ProgramCheck{}, false
	}

	name := of.Name + backendsSuffix

	run := func(ctx context.Context) error {
		config, err := h.configuration(ctx, of.proxy.config)
		if err != nil {
			return NoVerdict(err)
		}

		now := of.proxy.parse(config)

		if before[name] != nil {
			return h.compareBackends(ctx, before[name], now)
		}

		if len(now) == 0 {
			return NoVerdict(errors.New("there is no backend"))
		}

		before[name] = now

		return nil
	}

	redacted := errors.New(of.Unit + " would use a backend or a document root that does not work, in place of one that does")

	return ProgramCheck{Check: Check{Name: name, Run: run, Redacted: redacted}, Unit: of.Unit}, true
}

// compareBackends fails if more directives have lost a working backend than have gained one that may work, and one has
// gained a dead backend. So a new site whose application comes later passes, and so does the end of an old one.
func (h Host) compareBackends(ctx context.Context, before, now Backends) error {
	added := now.without(before)
	removed := before.without(now)

	if len(added) == 0 || len(removed) == 0 || len(added)+len(removed) > maxBackends {
		return nil
	}

	var failure error

	err := wait.Poll{Interval: time.Second, Timeout: backendPatience}.Until(ctx, func() (done bool, _ error) {
		dead := h.only(ctx, added, refuses)
		if len(dead) == 0 {
			return true, nil
		}

		lost := h.only(ctx, removed, accepts)
		failure = fmt.Errorf("the new backend %s accepts no connection, but %s does, which it replaces", dead, lost)

		if strings.HasSuffix(dead.String(), "/") {
			failure = fmt.Errorf("the new document root %s does not exist, and replaces %s", dead, lost)
		}

		return lost.total() <= added.total()-dead.total(), nil
	})

	switch {
	case ctx.Err() != nil:
		return NoVerdict(ctx.Err())
	case err != nil:
		return failure
	default:
		return nil
	}
}

func (b Backends) without(other Backends) Backends {
	rest := Backends{}

	for address, count := range b {
		if count > other[address] {
			rest[address] = count - other[address]
		}
	}

	return rest
}

func (b Backends) total() (sum int) {
	for _, count := range b {
		sum += count
	}

	return sum
}

// String lists the addresses in order.
func (b Backends) String() string { return strings.Join(slices.Sorted(maps.Keys(b)), ", ") }

// An answer is the result of a connection to a backend.
type answer int

const (
	unknown answer = iota // as for a variable, the name of an upstream block, or a name that does not resolve
	accepts
	refuses
)

// only returns those of the backends that give the wanted answer.
func (h Host) only(ctx context.Context, b Backends, want answer) Backends {
	addresses := slices.Collect(maps.Keys(b))
	answers := make([]answer, len(addresses))

	drift.Parallel(len(addresses), maxBackends, func(i int) { answers[i] = h.dial(ctx, addresses[i]) })

	found := Backends{}

	for i, address := range addresses {
		if answers[i] == want {
			found[address] = b[address]
		}
	}

	return found
}

func (h Host) dial(ctx context.Context, address string) answer {
	network := "tcp"

	switch {
	case strings.Contains(address, "$"), strings.HasSuffix(address, ":"):
		return unknown
	case strings.HasSuffix(address, "/"):
		return h.inspectRoot(address)
	case path.IsAbs(address):
		resolved, err := h.Files.Resolve(address)
		if err != nil && !host.IsMissing(err) {
			return unknown
		}

		network = "unix"
		address = path.Join(h.Root, cmp.Or(resolved, address))
	}

	if network == "unix" && len(address) > maxSocketPath {
		return unknown
	}

	dialer := net.Dialer{Timeout: dialTimeout}

	conn, err := dialer.DialContext(ctx, network, address)
	if err == nil {
		_ = conn.Close() // nothing was written
		return accepts
	}

	failure, hasFailed := errors.AsType[*os.SyscallError](err)
	isRefused := hasFailed && failure.Syscall == "connect" && !errors.Is(err, os.ErrPermission)
	isSilent := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)

	if (isRefused || isSilent) && !errors.As(err, new(*net.DNSError)) {
		return refuses
	}

	return unknown
}
