package kataagent

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	// containerdTimeout is how long containerd may take to answer after a restart. k0s itself stays
	// active for 100 s without it.
	containerdTimeout = time.Minute
	// containerdRequestTimeout bounds one attempt.
	containerdRequestTimeout = 5 * time.Second
)

// containerd is the runtime that reads the drop-in.
type containerd struct {
	// reported returns the Node's containerRuntimeVersion, such as containerd://1.7.34. While the
	// runtime is down, the version is Unknown.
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
	// k0s writes this before containerd starts, so it is known even if that fails.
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

// awaitContainerd waits until the containerd of a restarted unit answers.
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

			return false, wait.ErrTimeout // it would fail in the same way again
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

// withContainerdError replaces the last lines of a failed unit, which are about k0s giving up, with the cause.
func (t *target) withContainerdError(ctx context.Context, err error) error {
	failure, ok := errors.AsType[*systemd.UnitError](err)
	if !ok || len(failure.Log) == 0 { // or it is withheld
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
