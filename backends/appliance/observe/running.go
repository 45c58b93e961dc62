package observe

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Succeeds runs a read-only command that answers a question with its exit status. The second argument is the status
// that means "no". Succeeds returns true for status 0, false for that status, and an error for any other outcome. Call
// it only on the live system.
func (insp Inspector) Succeeds(ctx context.Context, no int, argv ...string) (bool, error) {
	_, err := insp.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: DefaultTimeout})
	if exit, ok := errors.AsType[*command.ExitError](err); ok && exit.Code == no {
		return false, nil
	}

	return err == nil, err
}

// StartsAtBoot reports whether a unit or an init script is enabled. A unit that is enabled only until the next reboot
// (enabled-runtime) is reported as disabled. Call it only on a booted host.
func (insp Inspector) StartsAtBoot(ctx context.Context, unit string) (bool, error) {
	const script = `state=$(systemctl is-enabled -- "$0") && [ "$state" != enabled-runtime ]`
	return insp.Succeeds(ctx, 1, "sh", "-c", script, unit)
}

// A Listener is a TCP or UDP socket that accepts traffic.
type Listener struct {
	Protocol string     // tcp or udp
	Address  netip.Addr // the zero Addr if the socket listens on all addresses of both families
	Port     int
	Process  string // the name of the owning process, or "" if ss shows none, as for a kernel socket
	PID      int
}

// String returns a text such as "tcp 0.0.0.0:25 (master)".
func (l Listener) String() string {
	text := fmt.Sprintf("%s *:%d", l.Protocol, l.Port)
	if l.Address.IsValid() {
		text = l.Protocol + " " + netip.AddrPortFrom(l.Address, uint16(l.Port)).String()
	}
	if l.Process != "" {
		text += " (" + l.Process + ")"
	}

	return text
}

// Accepts reports whether the socket receives connections to the given address, which must be one of the host's
// addresses. The port is not considered.
func (l Listener) Accepts(address netip.Addr) bool {
	isWildcard := l.Address.IsUnspecified() && l.Address.Is4() == address.Is4()
	return !l.Address.IsValid() || isWildcard || l.Address == address
}

var socketOwner = regexp.MustCompile(`users:\(\("([^"]*)",pid=(\d+)`)

// Listeners returns the listening sockets of a live host, sorted by port.
func (insp Inspector) Listeners(ctx context.Context) (all []Listener, problem *drift.Unknown) {
	out := insp.Query(ctx, "ss", "-lntupH")
	if !out.OK() {
		return nil, out.Problem
	}

	for _, line := range conf.Lines(out.Text) {
		l, ok := parseListener(line)
		if !ok {
			return nil, UnexpectedOutput(out)
		}

		all = append(all, l)
	}

	slices.SortStableFunc(all, func(a, b Listener) int { return a.Port - b.Port })
	return all, nil
}

// parseListener parses one line of the output of ss, such as "tcp LISTEN 0 128 [::1]%lo:22 [::]:*
// users:(("sshd",pid=1,fd=3))".
func parseListener(line string) (l Listener, ok bool) {
	columns := conf.Words(line)
	if len(columns) < 6 {
		return l, false
	}

	local := columns[4]
	colon := strings.LastIndex(local, ":")

	port, err := strconv.Atoi(local[colon+1:])
	if err != nil || colon < 0 {
		return l, false
	}

	host, _, _ := strings.Cut(local[:colon], "%")
	address, _ := netip.ParseAddr(strings.Trim(host, "[]")) // "*" gives the zero Addr
	l = Listener{Protocol: columns[0], Address: address.Unmap(), Port: port}

	if owner := socketOwner.FindStringSubmatch(line); owner != nil {
		l.Process = owner[1]
		l.PID, _ = strconv.Atoi(owner[2]) // the pattern matches only digits
	}

	return l, true
}

// ProcessFile returns the content of /proc/PID/NAME, with each NUL byte replaced by a space. The result is "" if the
// file cannot be read.
func (insp Inspector) ProcessFile(pid, name string) string {
	if pid == "" {
		return ""
	}

	text, _ := insp.ReadExact("/proc/"+pid+"/"+name, maxFile)
	return strings.ReplaceAll(text, "\x00", " ")
}
