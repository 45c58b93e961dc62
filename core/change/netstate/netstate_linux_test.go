package netstate

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/parts"
)

// newKernel returns a Runner and a shell for a network namespace with Debian's programs.
func newKernel(t *testing.T) (command.Runner, func(script string) string) {
	parts.Need(t, "root", "docker-root", "nsenter")

	root := parts.Overlay(t, parts.Dir("docker-root"))

	holder := exec.CommandContext(t.Context(), "sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}

	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = holder.Wait() })

	run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		c.Argv = append([]string{"nsenter", "-n", "-m", "-t", fmt.Sprint(holder.Process.Pid), "chroot", root}, c.Argv...)
		return command.Exec{}.Run(ctx, c)
	})

	sh := func(script string) string {
		out, err := run.Run(t.Context(), command.Cmd{Argv: []string{"sh", "-ec", script}})
		if err != nil {
			t.Fatal(err)
		}

		return string(out)
	}

	sh(`mount -t proc proc /proc; ln -sf /proc/self/fd/0 /dev/stdin
		ip link add eth0 type veth peer eth1; ip link set eth0 up; ip address add 192.0.2.2/24 dev eth0
		ip route add 203.0.113.1 dev eth0; ip route add 10.0.0.0/8 via 203.0.113.1; ip route add default via 192.0.2.1
		ip address add 2001:db8::2/64 dev eth0 nodad; ip route add default via 2001:db8::1
		nft 'add table inet site; add chain inet site in { type filter hook input priority 0; }; add rule inet site in counter'
		iptables -A INPUT -m conntrack --ctstate INVALID -j DROP`)

	return run, sh
}

func TestSnapshot_restoresTheKernel(t *testing.T) {
	const show = `nft list table inet site; nft list tables inet; iptables -S; ip6tables -S
		ip -brief address show eth0 scope global; ip route; ip -6 route show default; ip rule; sysctl net.ipv4.conf.all.arp_ignore`

	run, sh := newKernel(t)
	before := sh(show)

	for _, script := range []string{
		"nft 'add table inet new; add rule inet site in drop'; iptables -P INPUT DROP; ip6tables -P INPUT DROP",
		"nft flush ruleset; ip link set eth0 down; sysctl net.ipv4.conf.all.arp_ignore=8",
		"ip address flush eth0; ip address add 192.0.2.9/24 dev eth0; ip route add blackhole 10.1.0.0/16; ip rule add prohibit",
	} {
		var s Snapshot

		err := errors.Join(s.SaveFirewall(t.Context(), run), s.SaveNetwork(t.Context(), run))
		sh(script)
		err = errors.Join(err, s.Around(t.Context(), run, func() {}))

		if diff := cmp.Diff(before, sh(show)); diff != "" || err != nil {
			t.Errorf("%s: %v\n%s", script, err, diff)
		}
	}
}

func TestSnapshot_keepsLaterRulesInOtherTables(t *testing.T) {
	run, sh := newKernel(t)

	var s Snapshot

	err := s.SaveFirewall(t.Context(), run)
	sh("nft add table inet ours")
	s.Seal(t.Context(), run)
	sh("nft add table inet theirs; iptables -N DOCKER")

	if err := errors.Join(err, s.Around(t.Context(), run, func() {})); err != nil {
		t.Error(err)
	}

	sh("nft list table inet theirs; iptables -S DOCKER; ! nft list table inet ours")
}
