package kataagent

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	// containerdTimeout is how long containerd may take to answer after a restart. The state of the unit does not show
	// this in time: k0s stays active for 100 s even if containerd does not start.
	containerdTimeout = time.Minute
	// containerdRequestTimeout limits a single request to containerd.
	containerdRequestTimeout = 5 * time.Second
)

// containerd gives access to the node's container runtime, which reads the drop-in.
type containerd struct {
	// reported returns the Node's containerRuntimeVersion, such as containerd://1.7.34. While the runtime is down, the
	// kubelet reports containerd://Unknown.
	reported func() string
	serves   func(context.Context) error
}

// used reports whether the kubelet runs its pods on containerd.
func (c containerd) used() bool {
	return c.reported != nil && strings.HasPrefix(c.reported(), "containerd://")
}

var managedVersion = regexp.MustCompile(`(?ms)\A# k0s_managed=true$.*^version = 3$`)

// major returns the major version of containerd, or 0 if it is unknown.
func (c containerd) major(tree *host.Tree) int {
	// Prefer containerd.toml to the version that the kubelet reports. k0s writes the file before it starts containerd,
	// so the file identifies containerd 2 even if containerd fails to start.
	text, err := tree.Read("containerd.toml", katasource.MaxSize)
	if err == nil && managedVersion.Match(text) {
		return 2
	}

	if !c.used() {
		return 0
	}

	version := strings.TrimPrefix(strings.TrimPrefix(c.reported(), "containerd://"), "v")
	first, _, _ := strings.Cut(version, ".")
	major, _ := strconv.Atoi(first)

	return major
}

// awaitContainerd waits until containerd answers after the given systemd unit was restarted. It fails after
// containerdTimeout, or earlier if the unit's log shows that containerd could not start.
func (t *target) awaitContainerd(ctx context.Context, unit string, verifier systemd.Verifier) error {
	var failure error

	poll := wait.Poll{Interval: time.Second, Timeout: containerdTimeout}
	err := poll.Until(ctx, func() (bool, error) {
		request, cancel := context.WithTimeout(ctx, containerdRequestTimeout)
		defer cancel()

		failure = t.containerd.serves(request)
		if failure == nil {
			return true, nil
		}

		if cause := cri.StartupError(ctx, command.Systemd(t.run), unit); cause != "" {
			if !verifier.Sensitive(unit) {
				failure = errors.New(cause)
			}

			return false, wait.ErrTimeout // stop waiting: containerd would fail in the same way again
		}

		if verifier.Interrupt != nil {
			return false, verifier.Interrupt()
		}

		return false, nil
	})

	if errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("%w; %s is active, but its containerd does not answer", failure, unit)
	}

	return err
}

// withContainerdError replaces the log lines in a *systemd.UnitError with containerd's startup error, if the unit's log
// contains one. The original lines are the last ones of the log, and only say that k0s gave up. Other errors are
// returned unchanged.
func (t *target) withContainerdError(ctx context.Context, err error) error {
	failure, ok := errors.AsType[*systemd.UnitError](err)
	if !ok || len(failure.Log) == 0 { // an empty log may have been withheld to protect a Secret
		return err
	}

	cause := cri.StartupError(ctx, command.Systemd(t.run), failure.Unit)
	if cause == "" {
		return err
	}

	explained := *failure
	explained.Log = []string{cause}

	return fmt.Errorf("%s: %w", failure.Unit, &explained)
}
