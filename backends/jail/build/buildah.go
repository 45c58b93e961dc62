package build

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/google/go-containerregistry/pkg/name"

	"github.com/tlspu/keel/core/command"
)

// The minor versions of buildah 1 that have added what Keel cares about.
const (
	hasUserNetworks  = 32
	hasHereDocuments = 34
	hasLinkedCopies  = 41
)

// buildah builds in a store that only Keel uses, so that Keel can bound its size and remove any container in it.
type buildah struct {
	*workspace

	version string
	minor   int
}

func findBuildah(ctx context.Context, w *workspace) (builder, error) {
	out, err := w.ask(ctx, []string{"buildah", "--version"})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("no builder is installed: install the packages buildah and slirp4netns")
	}

	if err != nil {
		return nil, err
	}

	b := &buildah{workspace: w}

	if _, err := fmt.Sscanf(out, "buildah version %s", &b.version); err != nil {
		return nil, fmt.Errorf("buildah reports the unknown version %.80q", out)
	}

	if _, err := fmt.Sscanf(b.version, "1.%d", &b.minor); err != nil {
		b.minor = hasLinkedCopies // a later major version
	}

	return b, nil
}

// command returns a command that uses Keel's store. TMPDIR also holds the caches of RUN --mount=type=cache.
func (b *buildah) command(args ...string) command.Cmd {
	global := []string{"buildah", "--root=" + b.Dir + "/storage"}

	// A run directory belongs to one store, and must not survive a reboot.
	if os.Geteuid() == 0 {
		global = append(global, "--runroot=/run/keel-build")
	}

	return command.Cmd{Argv: append(global, args...), Env: []string{"TMPDIR=" + b.Dir + "/tmp"}}
}

func (b *buildah) quietly(ctx context.Context, args ...string) error {
	cmd := b.command(args...)
	_, err := b.ask(ctx, cmd.Argv, cmd.Env...)

	return err
}

func (b *buildah) prepare(ctx context.Context, spec *Spec) (command.Cmd, error) {
	// The OCI format silently drops HEALTHCHECK and SHELL.
	cmd := b.command("build", "--layers", "--format=docker")

	if err := os.MkdirAll(b.Dir+"/tmp", 0o700); err != nil {
		return cmd, err
	}

	network, err := b.network(ctx, spec)
	if err != nil {
		return cmd, err
	}

	addFlag(&cmd, "network", network)
	addPairs(&cmd, "build-context", spec.Bases, "container-image://")

	if spec.Pull {
		addFlag(&cmd, "pull", "always")
	} else {
		addFlag(&cmd, "pull", "missing")
	}

	if len(spec.NoCacheFilter) > 0 {
		cmd.Argv = append(cmd.Argv, "--no-cache") // buildah cannot select stages
	}

	if len(spec.CacheFrom)+len(spec.CacheTo) > 0 {
		b.say("Warning: cache_from and cache_to are left out, because buildah cannot use the caches of Docker")
	}

	return cmd, b.configure(&cmd, spec)
}

// network returns the network for the RUN instructions, or "" for buildah's default.
//
// For root, that default is a bridge, which turns the host into a router for good. The host's own network would show the
// build every service on loopback. A network in user space does neither.
func (b *buildah) network(ctx context.Context, spec *Spec) (string, error) {
	if spec.Network != "" && spec.Network != "default" {
		return spec.Network, nil
	}

	if os.Geteuid() != 0 {
		return "", nil
	}

	for _, program := range []string{"slirp4netns", "pasta"} {
		if _, err := b.ask(ctx, []string{program, "--version"}); err == nil && b.minor >= hasUserNetworks {
			return program, nil
		}
	}

	if forwarding, _ := os.ReadFile("/proc/sys/net/ipv4/ip_forward"); string(forwarding) == "1\n" {
		return "private", nil
	}

	if b.minor >= hasUserNetworks {
		return "", errors.New("buildah's own network would turn this host into a router: install the package slirp4netns or passt")
	}

	return "", fmt.Errorf("the network of buildah %s would turn this host into a router: allow that with "+
		"sysctl net.ipv4.ip_forward=1, or set build.network to host, which shows the build the services on loopback, "+
		"or install Docker with buildx", b.version)
}

func (b *buildah) explain(_ context.Context, spec *Spec) string {
	const remedy = "or install Docker with buildx"

	switch text := spec.instructions(); {
	case b.minor < hasHereDocuments && hereDocument.MatchString(text):
		return fmt.Sprintf("buildah %s lacks here-documents: move them into files, %s", b.version, remedy)
	case b.minor < hasLinkedCopies && linkedCopy.MatchString(text):
		return fmt.Sprintf("buildah %s lacks COPY --link: remove that flag, %s", b.version, remedy)
	default:
		return ""
	}
}

func (b *buildah) deliver(ctx context.Context, tag, address string) error {
	return b.quietly(ctx, "push", "--quiet", "--tls-verify=false", "--compression-level=1", "--authfile="+b.Dir+"/config.json",
		"--", tag, "docker://"+address+"/build")
}

func (b *buildah) push(ctx context.Context, tag string) error {
	target, err := name.ParseReference(tag) // buildah would take a name without a registry for one of localhost
	if err != nil {
		return err
	}

	return b.run(ctx, b.command("push", "--", tag, "docker://"+target.Name()), b.Out)
}
