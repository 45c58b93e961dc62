package login

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/tcpprobe"
	"github.com/tlspu/keel/core/wait"
)

const (
	// settleTime is the wait before a second try, for a network or an sshd that is still starting.
	settleTime = 5 * time.Second
	// rateLimitTime is that wait if the firewall limits a rate, because the first try may have hit the limit.
	rateLimitTime = 31 * time.Second
)

var errNoAnswer = errors.New("a new connection to sshd gets no answer")

// ConnectionCheck returns the check that a new connection from the caller reaches sshd. It tests the running kernel, so
// it must be repeated after all restarts.
func (t *Tester) ConnectionCheck() regression.Check {
	return t.networkCheck("connection", t.testConnection)
}

// BootCheck returns the check that a new connection would pass /etc/nftables.conf, if the next boot loads that file.
func (t *Tester) BootCheck() regression.Check {
	return t.networkCheck("connection after a boot", t.testNFTablesFile)
}

// PortCheck returns the check that /etc/nftables.conf admits sshd's new port, if it admits the caller's present one. It
// replaces BootCheck if only sshd changes, and costs little while the port stays.
func (t *Tester) PortCheck() regression.Check {
	return t.networkCheck("new port after a boot", t.testNewPort)
}

func (t *Tester) networkCheck(name string, test func(context.Context) error) regression.Check {
	return t.check(name, "log in", func(ctx context.Context) error {
		if t.routeErr != nil {
			return regression.NoVerdict(t.routeErr)
		}

		err := test(ctx)
		if err == nil || errors.Is(err, regression.ErrNoVerdict) {
			return err
		}

		return t.lockout("log in", err)
	})
}

func (t *Tester) testConnection(ctx context.Context) error {
	now := new(netstate.Snapshot)
	_ = now.SaveFirewall(ctx, t.run) // an unreadable part is never restored

	isFirst := t.firewall == nil
	if isFirst {
		t.firewall = now
	}

	// A rate limit counts each knock against the caller, so knock only if needed. While the firewall is as it was, the
	// caller's own connection is the evidence.
	if now.LimitsRate() && now.HasSameFirewall(t.firewall) && (isFirst || !t.ChangesNetwork) {
		return nil
	}

	err := t.knock(ctx, now)
	if err == nil || isFirst || errors.Is(err, regression.ErrNoVerdict) {
		return err
	}

	pause := settleTime
	if now.LimitsRate() {
		pause = rateLimitTime
	}

	if err := wait.Sleep(ctx, pause); err != nil {
		return regression.NoVerdict(err)
	}

	return t.knock(ctx, now)
}

// knock passes if sshd answers now, and would answer after its next start.
func (t *Tester) knock(ctx context.Context, firewall *netstate.Snapshot) error {
	route, ports, err := t.destination(ctx)
	if err != nil {
		return err
	}

	try := func(port uint16) (tcpprobe.Answer, error) {
		firewall.ForgetHits(ctx, t.run, route.Client)
		defer firewall.ForgetHits(ctx, t.run, route.Client)

		return route.Knock(port)
	}

	best := tcpprobe.Silence

	for _, port := range ports {
		answer, err := try(port)
		if err != nil {
			return regression.NoVerdict(err)
		}

		best = max(best, answer)
		if best == tcpprobe.Accepted {
			return nil
		}
	}

	// The firewall admits a new port, and sshd still has the old one, because it has not been restarted.
	if old := t.caller.Server.Port(); best == tcpprobe.Refusal && !slices.Contains(ports, old) {
		if answer, _ := try(old); answer == tcpprobe.Accepted {
			return nil
		}
	}

	return fmt.Errorf("%w on port %d", errNoAnswer, ports[0])
}

// destination returns the route and the ports on which the caller must reach sshd after its next start.
func (t *Tester) destination(ctx context.Context) (route tcpprobe.Route, ports []uint16, _ error) {
	route, err := t.route.Update()
	if errors.Is(err, tcpprobe.ErrNoRoute) {
		return route, nil, err
	}
	if err != nil {
		return route, nil, regression.NoVerdict(err)
	}

	listeners, err := t.listeners(ctx)
	if err != nil {
		return route, nil, regression.NoVerdict(err)
	}

	for _, l := range listeners {
		if (l.Addr().IsUnspecified() || l.Addr() == route.Server) && !slices.Contains(ports, l.Port()) {
			ports = append(ports, l.Port())
		}
	}

	if ports == nil {
		return route, nil, fmt.Errorf("sshd would not listen on %s", route.Server)
	}

	return route, ports, nil
}

// listeners returns the addresses on which sshd, or its socket unit, listens after its next start.
func (t *Tester) listeners(ctx context.Context) (all []netip.AddrPort, _ error) {
	addresses, err := command.Systemd(t.run).Listeners(ctx, systemd.SSHSocket)
	if err != nil {
		return nil, err
	}

	if len(addresses) == 0 {
		s, err := t.settings(ctx, t.policy(), t.caller.User)
		if err != nil {
			return nil, err
		}

		addresses = s["listenaddress"]
	}

	for _, address := range addresses {
		listener, err := netip.ParseAddrPort(address)
		if err != nil {
			return nil, err
		}

		all = append(all, listener)
	}

	return all, nil
}

func (t *Tester) testNFTablesFile(ctx context.Context) error {
	if isUsed, err := t.bootLoadsNFTables(ctx); !isUsed {
		return err
	}

	route, ports, err := t.destination(ctx)
	if err != nil {
		return regression.NoVerdict(err) // the network may wait for its restart, and ConnectionCheck follows that
	}

	return t.rehearse(ctx, route, ports)
}

func (t *Tester) testNewPort(ctx context.Context) error {
	old := t.caller.Server.Port()

	route, ports, err := t.destination(ctx)
	if err != nil {
		return regression.NoVerdict(err) // as above
	}

	if slices.Contains(ports, old) {
		return nil
	}

	if isUsed, err := t.bootLoadsNFTables(ctx); !isUsed {
		return err
	}

	err = t.rehearse(ctx, route, ports)
	if err != nil && t.rehearse(ctx, route, []uint16{old}) != nil {
		return regression.NoVerdict(err)
	}

	return err
}

func (t *Tester) bootLoadsNFTables(ctx context.Context) (bool, error) {
	const unit = "nftables.service"

	units, err := command.Systemd(t.run).Show(ctx, "UnitFileState", unit)
	if err != nil {
		return false, regression.NoVerdict(err)
	}

	return units[unit]["UnitFileState"] == "enabled", nil
}

// rehearse loads /etc/nftables.conf in a network namespace of its own, and knocks there.
func (t *Tester) rehearse(ctx context.Context, route tcpprobe.Route, ports []uint16) error {
	const file = "/etc/nftables.conf"

	isAccepted, err := route.Rehearse(ports, func(namespace string) error {
		_, err := t.run.Run(ctx, command.Cmd{Argv: []string{"nsenter", "--net=" + namespace, "nft", "-f", file}, Timeout: timeout})
		return err
	})

	switch {
	case err != nil: // for example, the file names another interface
		return regression.NoVerdict(err)
	case !isAccepted:
		return fmt.Errorf("with the rules of %s, %w on port %d", file, errNoAnswer, ports[0])
	default:
		return nil
	}
}
