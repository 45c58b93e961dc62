package build

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// builtLabel marks Keel's builds in Docker's store, so that Keel removes no other images.
const builtLabel = "io.tlspu.keel.built=true"

// docker builds with docker buildx. Docker bounds its build cache itself.
type docker struct {
	*workspace

	host      string   // the daemon's socket, as a URL
	delivered []string // the temporary tags
}

// findDocker returns an error, which continues a sentence about Docker, unless docker buildx works.
func findDocker(ctx context.Context, w *workspace) (builder, error) {
	host, err := w.ask(ctx, []string{"docker", "context", "inspect", "--format={{.Endpoints.docker.Host}}"})
	socket, isLocal := strings.CutPrefix(host, "unix://")

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errors.New("docker is not installed")
	case err != nil || !isLocal:
		return nil, errors.New("docker uses no daemon on this machine")
	}

	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, errors.New("its daemon cannot be reached at " + socket)
	}

	_ = conn.Close() // nothing was sent

	if _, err := w.ask(ctx, []string{"docker", "buildx", "version"}); err != nil {
		return nil, errors.New("docker lacks buildx, from the package docker-buildx or docker-buildx-plugin")
	}

	w.Protect = append(w.Protect, "/var/lib/docker", "/var/lib/containerd")

	return &docker{workspace: w, host: host}, nil
}

func (d *docker) prepare(_ context.Context, spec *Spec) (command.Cmd, error) {
	// With an attestation, the result is an index that differs for every build.
	cmd := command.Cmd{Argv: []string{"docker", "buildx", "build", "--load", "--provenance=false", "--label=" + builtLabel}}

	if spec.Pull {
		cmd.Argv = append(cmd.Argv, "--pull")
	}

	addFlag(&cmd, "network", spec.Network)
	addFlag(&cmd, "no-cache-filter", spec.NoCacheFilter...)
	addFlag(&cmd, "cache-from", spec.CacheFrom...)
	addFlag(&cmd, "cache-to", spec.CacheTo...)
	addPairs(&cmd, "build-context", spec.Bases, "docker-image://")

	return cmd, nil
}

func (*docker) explain(context.Context, *Spec) string { return "" }

func (d *docker) deliver(ctx context.Context, tag, address string) error {
	// An image that has lost its tag to the next would keep a reference by digest.
	target := fmt.Sprint(address, "/build:", len(d.delivered))

	if _, err := d.ask(ctx, []string{"docker", "tag", "--", tag, target}); err != nil {
		return err
	}

	d.delivered = append(d.delivered, target)

	// The configuration with the login has none of the user's contexts.
	_, err := d.ask(ctx, []string{"docker", "--config=" + d.Dir, "push", "--quiet", target}, "DOCKER_CONTEXT=", "DOCKER_HOST="+d.host)

	return err
}

func (d *docker) push(ctx context.Context, tag string) error {
	return d.run(ctx, command.Cmd{Argv: []string{"docker", "push", "--", tag}}, d.Out)
}

func (d *docker) tidy(ctx context.Context, _ bool) (err error) {
	if len(d.delivered) > 0 {
		_, err = d.ask(ctx, append([]string{"docker", "image", "rm"}, d.delivered...))
	}

	_, pruneErr := d.ask(ctx, []string{"docker", "image", "prune", "--force", "--filter=label=" + builtLabel})

	return errors.Join(err, pruneErr)
}
