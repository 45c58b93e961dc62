package linux

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

// testJail is the name of the throw-away jail. The name of every other jail begins with "keel-".
const testJail = "preflight"

// checkTestJail runs Options.TestCommand for a runtime, and returns the problem that the command prints.
//
// The command runs in its own mount, network and PID namespaces. It therefore cannot disturb other jails, and the
// kernel removes its mounts, interfaces and processes even after a SIGKILL. In that case only a directory and a cgroup
// remain, and the next run removes them.
func (s *system) checkTestJail(ctx context.Context, stateDir, runtime string) (problem string, err error) {
	if os.Geteuid() != 0 {
		return "", unix.EPERM
	}

	lock, err := os.Open("/run")
	if err != nil {
		return "", err
	}
	defer lock.Close() //nolint:errcheck // read-only

	err = startStopPoll().Until(ctx, func() (bool, error) { return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil, nil })
	if err != nil {
		return "", fmt.Errorf("wait for another preflight: %w", err)
	}

	if err := s.removeTestJail(ctx, stateDir); err != nil {
		return "", err
	}

	defer func() { err = errors.Join(err, s.removeTestJail(context.WithoutCancel(ctx), stateDir)) }()

	release := s.cgroupParent.use()
	defer release()

	isolated := []string{
		"setpriv", "--pdeathsig", "KILL",
		"unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child", "--",
	}

	output, err := command.Exec{}.Run(ctx, command.Cmd{
		Argv:    slices.Concat(isolated, s.TestCommand, []string{runtime, testJailDir(rootfs.ExistingPart(stateDir))}),
		Timeout: 2 * time.Minute,
	})
	if _, hasFailed := errors.AsType[*command.ExitError](err); hasFailed {
		return report.OneLine(err) + ": in a container, enable nesting", nil
	}

	return strings.TrimSpace(string(output)), err
}

// testJailDir returns the directory for the test jail. parent must be on the same file system as the state directory,
// because the test checks that this file system supports overlayfs.
func testJailDir(parent string) string { return filepath.Join(parent, ".keel-preflight") }

func (s *system) removeTestJail(ctx context.Context, stateDir string) error {
	err := jails{s}.RemoveLimits(ctx, testJail)

	// Check all parents too. A killed run may have used a parent, because the state directory did not exist yet.
	for dir := stateDir; ; dir = filepath.Dir(dir) {
		if _, statErr := os.Lstat(testJailDir(dir)); statErr == nil {
			err = errors.Join(err, os.RemoveAll(testJailDir(dir)))
		}

		if dir == filepath.Dir(dir) {
			return err
		}
	}
}

// RunTestJail makes a runtime start a jail with an empty image in the new directory dir, and connects to the jail's
// published port. It does not clean up, so it refuses to run unless it is PID 1 of a PID namespace. See checkTestJail.
func RunTestJail(ctx context.Context, runtime, dir string) error {
	if os.Getpid() != 1 {
		return errors.New("this command is internal: run keel jail-agent preflight instead")
	}

	for _, path := range []string{dir, dir + "/logs"} {
		if err := os.Mkdir(path, 0o700); err != nil {
			return err
		}
	}

	runs, err := supervisor.Open(ctx, dir+"/logs")
	if err != nil {
		return err
	}

	o := Options{DataDir: dir + "/data", RunDir: dir + "/run", Runs: runs, TestedRuntime: runtime}

	d, err := New(o)
	if err != nil {
		return err
	}

	address := netip.MustParsePrefix("192.0.2.2/24")
	link := driver.Link{
		Name:    testJail,
		Jail:    testJail,
		Bridge:  apijail.DefaultBridge,
		Address: address,
		Gateway: apijail.Gateway(address),
		MACs:    [2]driver.MAC{{2, 0, 0, 0, 0, 1}, {2, 0, 0, 0, 0, 2}},
	}

	if err := createTestJail(ctx, d); err != nil {
		return err
	}

	if err := attachTestJail(ctx, d, link); err != nil {
		return fmt.Errorf("%w: the kernel needs bridge, veth, tc and nftables with NAT; "+
			"if you have upgraded the kernel, reboot", err)
	}

	if err := d.Jails.Start(ctx, testJail, driver.Command{Argv: driver.Idle()}); err != nil {
		return err
	}

	running, err := d.Jails.List(ctx)
	if err != nil || !running[testJail].Alive {
		return errors.Join(err, fmt.Errorf("the jail has not started: %s", runs.LastLines(testJail)))
	}

	return connectToOwnPort(ctx, jails{&system{Options: o}}.netns(testJail), link)
}

func createTestJail(ctx context.Context, d driver.Driver) error {
	const (
		image = Pool + "/keel/base/empty"
		root  = Pool + "/keel/jails/" + testJail
	)

	if err := d.Datasets.Create(ctx, image, 0, nil); err != nil {
		return err
	}

	if err := d.Datasets.Clone(ctx, image, root, 0); err != nil {
		return err
	}

	if err := d.Mounts.Mount(ctx, d.Datasets.Path(image), d.Datasets.Path(root), "/data", true); err != nil {
		return err
	}

	if err := d.Jails.Create(ctx, driver.Config{Name: testJail, Hostname: testJail, Root: d.Datasets.Path(root)}); err != nil {
		return err
	}

	return d.Jails.SetLimits(ctx, testJail, driver.Limits{PIDs: apijail.DefaultPIDs})
}

const testPort = 80

func attachTestJail(ctx context.Context, d driver.Driver, link driver.Link) error {
	err := d.Isolate(ctx, func(p *isolation.Policy) { p.SetJail(testJail, isolation.Jail{Address: link.Address}) })
	if err != nil {
		return err
	}

	if err := d.Network.EnsureBridge(ctx, link.Bridge); err != nil {
		return err
	}

	if err := d.Network.Attach(ctx, link); err != nil {
		return err
	}

	return d.Network.Publish(ctx, link, []apijail.Port{{ContainerPort: testPort, HostPort: testPort}})
}

// connectToOwnPort connects from inside a jail to the jail's own published port. This one connection tests the link,
// the bridge, the isolation policy, forwarding, and both source and destination NAT.
func connectToOwnPort(ctx context.Context, namespace string, link driver.Link) error {
	return netthread.In(namespace, func() error {
		listener, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: testPort})
		if err != nil {
			return err
		}
		defer listener.Close() //nolint:errcheck // nothing was sent

		dialer := net.Dialer{Timeout: 5 * time.Second}

		conn, err := dialer.DialContext(ctx, "tcp4", netip.AddrPortFrom(link.Gateway.Addr(), testPort).String())
		if err != nil {
			return fmt.Errorf("the jail runs, but its published port does not answer: %w", err)
		}

		return conn.Close()
	})
}
