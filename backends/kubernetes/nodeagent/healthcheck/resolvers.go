package healthcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubelet"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// The keys of Connectivity.NameServers.
const (
	hostResolver    = "/etc/resolv.conf"
	kubeletResolver = "the kubelet's resolvConf"
)

// resolvers probes the upstream name servers of the node, on which image pulls and cluster DNS depend.
type resolvers struct {
	root string
	port string
}

func (checker Checker) resolvers() resolvers {
	return resolvers{root: checker.Root, port: netprobe.DNSPort}
}

// servers returns the addresses of the name servers that a resolver uses. The argument is hostResolver or
// kubeletResolver.
func (r resolvers) servers(resolver string) ([]string, error) {
	const maxServers = 3 // see resolv.conf(5)

	file := resolver
	if resolver == kubeletResolver {
		settings, err := kubelet.Read(r.root)
		if err != nil || settings.ResolvConf == "" {
			return nil, err
		}

		file = settings.ResolvConf
	}

	view, err := host.OpenView(r.root)
	if err != nil {
		return nil, err
	}
	defer view.Close() //nolint:errcheck // only read

	if resolver == hostResolver {
		if err := checkNameServiceSwitch(view); err != nil {
			return nil, err
		}
	}

	text, err := view.Read(file, maxFileSize)
	if err != nil {
		return nil, err
	}

	config, err := dns.ClientConfigFromReader(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}

	return config.Servers[:min(len(config.Servers), maxServers)], nil
}

var hostSources = regexp.MustCompile(`(?m)^\s*hosts:([^#\n]*)`)

// checkNameServiceSwitch fails if /etc/nsswitch.conf keeps the host's programs from using DNS. The image pull check
// could miss that, because a container runtime may read the file only once, and then keeps pulling images until its
// next start.
func checkNameServiceSwitch(view *host.View) error {
	const file = "/etc/nsswitch.conf"

	text, err := view.Read(file, maxFileSize)
	if err != nil && !host.IsMissing(err) {
		return err
	}

	usesDNS := func(source []byte) bool { return string(source) == "dns" || string(source) == "resolve" }

	// The default includes dns; see nsswitch.conf(5).
	if match := hostSources.FindSubmatch(text); match != nil && !slices.ContainsFunc(bytes.Fields(match[1]), usesDNS) {
		return fmt.Errorf("DNS is not used, because %s lists neither dns nor resolve for hosts", file)
	}

	return nil
}

// ask queries the name servers of a resolver for the root zone, and returns the best answer. Unless that answer is
// Served, the error explains the last failure.
func (r resolvers) ask(ctx context.Context, resolver string) (best Answer, err error) {
	servers, err := r.servers(resolver)
	if err != nil {
		return Unreachable, err
	}

	err = errors.New("no name server is configured")

	for _, server := range servers {
		err = netprobe.Own.Resolve(ctx, net.JoinHostPort(server, r.port), ".")
		if err == nil {
			return Served, nil
		}
		if errors.Is(err, netprobe.ErrNotResolved) {
			best = Refused
		}
	}

	return best, err
}

func (r resolvers) survey(ctx context.Context) map[string]Answer {
	answers := map[string]Answer{}

	for _, resolver := range []string{hostResolver, kubeletResolver} {
		if answer, _ := r.ask(ctx, resolver); answer != Unreachable {
			answers[resolver] = answer
		}
	}

	return answers
}

func (r resolvers) check(before map[string]Answer) health.Check {
	run := func(ctx context.Context) error {
		for _, resolver := range slices.Sorted(maps.Keys(before)) {
			if answer, err := r.ask(ctx, resolver); answer < before[resolver] {
				return fmt.Errorf("%s: %w", resolver, err)
			}
		}

		return nil
	}

	return remote(optional(v1alpha1.CheckNodeDNS, len(before) > 0, always(run)))
}
