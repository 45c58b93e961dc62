package ingress

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/wait"
)

// nginx converges a server and its files. It compares with the running configuration, so it needs
// no journal to continue after a crash.
type nginx struct {
	server  server
	files   files
	workers int64
	log     *slog.Logger
	// rejected has the reasons why nginx refused certificate files.
	rejected map[string]error
	// ignoredReloads counts those in a row that had no effect.
	ignoredReloads int
}

// A waitError describes a state that normally passes within moments.
type waitError string

func (e waitError) Error() string { return string(e) }

const reloadTimeout = 20 * time.Second

// serve returns nil once nginx runs with exactly these sites. Without sites, it removes the jail.
func (n *nginx) serve(ctx context.Context, sites []site) error {
	if len(sites) == 0 {
		return n.shutDown(ctx)
	}

	if err := n.prepareStart(ctx, sites); err != nil {
		return err
	}

	applyErr := n.server.apply(ctx)
	status := n.server.status()

	// The old jail needs renewed certificates even if its replacement fails.
	var configErr error = waitError("starting nginx")
	if status.Running && !status.Record.Deleting {
		configErr = n.configure(ctx, sites)
	}

	if err := jailProblem(applyErr, status); err != nil {
		return fmt.Errorf("nginx jail: %w", err)
	}

	return configErr
}

// jailProblem returns why the jail does not run as declared, if that is known.
func jailProblem(applyErr error, status jailapi.JailStatus) error {
	switch {
	case applyErr != nil:
		return applyErr
	case status.LastError != "":
		return errors.New(status.LastError)
	case status.Phase == jailapi.BackOff && status.LastExit != nil:
		return errors.New(status.LastExit.String())
	case status.Phase == jailapi.Stopped:
		return errors.New("it was stopped: run keel start ingress on the node")
	default:
		return nil
	}
}

func (n *nginx) shutDown(ctx context.Context) error {
	if n.server.status().Phase != "" {
		if err := n.server.remove(ctx); err != nil {
			return err
		}

		return waitError("stopping nginx")
	}

	if _, err := n.files.Remove(configFile); err != nil {
		return err
	}

	return n.files.prune(nil)
}

// prepareStart gives a stopped nginx an empty configuration if it has none, cannot load its own,
// or would serve a deleted Ingress. Only a running jail can test a better one.
func (n *nginx) prepareStart(ctx context.Context, sites []site) error {
	status := n.server.status()
	if status.Running || status.Phase == jailapi.Unknown {
		return nil
	}

	text, err := n.files.config()
	if err != nil {
		return err
	}

	owners, err := n.files.pairs()
	if err != nil {
		return err
	}

	servesDeleted := false
	for _, owner := range owners {
		if !slices.ContainsFunc(sites, func(s site) bool { return s.Name == owner }) {
			servesDeleted = true
		}
	}

	exit := status.LastExit
	failedToLoad := exit != nil && exit.Code != nil && *exit.Code == 1
	if text != nil && !failedToLoad && !servesDeleted {
		return nil
	}

	text, _ = render(nil, n.workers)
	if err := n.files.write(ctx, configFile, text); err != nil {
		return err
	}

	return n.files.prune(sites)
}

func (n *nginx) configure(ctx context.Context, sites []site) error {
	running, err := n.server.version(ctx)
	if err != nil {
		return waitError("waiting for nginx to respond: " + err.Error())
	}

	for _, s := range sites {
		if s.pair != nil {
			if err := n.files.write(ctx, s.File, s.pair.PEM); err != nil {
				return err
			}
		}
	}

	text, version := render(sites, n.workers)
	if running != version {
		if err := n.test(ctx, sites); err != nil {
			return n.isolate(ctx, sites, err)
		}
	}

	if err := n.files.write(ctx, configFile, text); err != nil {
		return err
	}

	if running != version {
		if err := n.reload(ctx, version); err != nil {
			return errors.Join(err, n.restartIfStuck(ctx, err))
		}

		n.ignoredReloads = 0

		n.log.Info("reloaded nginx", "ingresses", len(sites))
	}

	return n.files.prune(sites)
}

func (n *nginx) test(ctx context.Context, sites []site) error {
	text, _ := render(sites, n.workers)
	if err := n.files.write(ctx, candidateFile, text); err != nil {
		return err
	}

	return n.server.test(ctx)
}

// errIsolated means that a certificate was added to rejected, and the sites must be planned again.
var errIsolated = errors.New("nginx rejected a certificate")

// isolate finds the certificate that made a test fail. Validation rules out other problems of a
// single Ingress. Certificates that nginx already serves are never blamed.
func (n *nginx) isolate(ctx context.Context, sites []site, cause error) error {
	current, err := n.files.config()
	if err != nil || !errors.Is(cause, errRejected) || n.test(ctx, nil) != nil {
		return cause
	}

	for _, s := range sites {
		if s.pair == nil || refersTo(current, s.File) {
			continue
		}

		if err := n.test(ctx, []site{s}); errors.Is(err, errRejected) {
			n.rejected[s.File] = err
			cause = errIsolated
		}
	}

	return cause
}

var errReloadIgnored = errors.New("nginx did not load its new configuration: see keel logs ingress on the node")

// restartIfStuck is for a master process that hangs. Its workers still pass the liveness probe.
func (n *nginx) restartIfStuck(ctx context.Context, reloadErr error) error {
	if errors.Is(reloadErr, errReloadIgnored) {
		n.ignoredReloads++
	}

	if n.ignoredReloads < 2 {
		return nil
	}

	n.ignoredReloads = 0
	n.log.Warn("restarting nginx, which ignores reloads")

	return n.server.restartJail(ctx)
}

// reload waits for the new version, because the command only sends a signal.
func (n *nginx) reload(ctx context.Context, version string) error {
	if err := n.server.reload(ctx); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, reloadTimeout, errReloadIgnored)
	defer cancel()

	// Old and new workers both accept connections for 100 ms.
	const (
		confirmations = 4
		interval      = 60 * time.Millisecond
	)

	for seen := 0; seen < confirmations; {
		if wait.Sleep(ctx, interval) != nil {
			return context.Cause(ctx)
		}

		running, _ := n.server.version(ctx)
		if running == version {
			seen++
		} else {
			seen = 0
		}
	}

	return nil
}
