package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-containerregistry/pkg/name"
	"golang.org/x/sync/errgroup"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/build"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/compose"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// BuildSettings are filled from the flags of keel compose build.
type BuildSettings struct {
	ProjectSettings
	Args     []string `flag:"build-arg" usage:"build argument, as NAME=VALUE, or as NAME to take the value from your environment"`
	NoCache  bool     `flag:"no-cache" usage:"run every step of the Dockerfile again"`
	Pull     bool     `flag:"pull" usage:"look for newer base images"`
	Push     bool     `flag:"push" usage:"also push the images that the key image names to their registries"`
	Quiet    bool     `flag:"quiet" short:"q" usage:"do not print the builder's output"`
	WithDeps bool     `flag:"with-dependencies" usage:"also build the dependencies of the named services"`
}

// Build builds the images of the services that env.Args names, or of all services. On a single host, the next deployment
// uses them.
func (s *BuildSettings) Build(ctx context.Context, env plugin.Env) error {
	p, err := s.openWithFiles(ctx, env, env.Args)
	if err != nil {
		return err
	}

	if err := p.CheckReviewed(ctx); err != nil {
		return err
	}

	reach := types.IgnoreDependencies
	if s.WithDeps {
		reach = types.IncludeDependencies
	}

	selection, err := p.File.WithSelectedServices(env.Args, reach)
	if err != nil {
		return report.Invalid(err)
	}

	builds, err := p.readBuilds(ctx, p.source(nil), selection.ServiceNames())
	if err != nil {
		return err
	}

	if len(builds) == 0 {
		Warn(env, "no service has the key build")
	}

	for i := range builds {
		b := &builds[i]
		b.Pull = b.Pull || s.Pull
		b.NoCache = b.NoCache || s.NoCache

		maps.Copy(b.Args, types.NewMappingWithEquals(s.Args).Resolve(p.File.Environment.Resolve).ToMapping())
	}

	job := buildJob{Project: p, builds: builds, out: env.Err, pushes: s.Push}
	if s.Quiet {
		job.out = io.Discard
	}

	tidied, err := job.run(ctx)
	tidied()

	return err
}

// readBuilds returns the builds of the named services, in order. With restrict: all, a Compose file has no more access to
// the host in a build than in a jail.
func (p *Project) readBuilds(ctx context.Context, source compose.Source, services []string) ([]compose.Build, error) {
	builds, warnings, err := compose.Builds(ctx, source, p.File, services)

	for _, warning := range warnings {
		Warn(p.Env, warning.Error())
	}

	if err != nil {
		return nil, report.Invalid(err)
	}

	if p.restrict == permission.RestrictAll {
		err = confine(builds, "the agent's setting restrict: all forbids")
	}

	return builds, err
}

// confine refuses the builds that would reach the host, and leaves out the caches, which can be any file or repository.
// The rule completes a sentence that begins with "which".
func confine(builds []compose.Build, rule string) error {
	for i := range builds {
		b := &builds[i]
		b.IsConfined = true
		b.CacheFrom = nil
		b.CacheTo = nil

		if err := b.CheckConfined(); err != nil {
			return report.Conflictf("the build of %s %v, which %s", b.Service, err, rule)
		}
	}

	return nil
}

// A buildJob builds images, and hands them to the host's agent or to their registries.
type buildJob struct {
	*Project

	builds []compose.Build
	out    io.Writer
	pushes bool
}

// run adds a result for each image. It hands over no image unless all builds have succeeded.
//
// The builder's store is then tidied in the background, so that a deployment need not wait for that. Call tidied before
// the process exits, also after an error.
func (j buildJob) run(ctx context.Context) (tidied func(), err error) {
	var tidying sync.WaitGroup

	if len(j.builds) == 0 {
		return tidying.Wait, nil
	}

	j.out = report.Synchronized(j.out)

	session, err := build.Open(ctx, build.Options{
		Builder: j.Builder,
		Timeout: j.BuildTimeout,
		Out:     j.out,
		Protect: append([]string{j.File.WorkingDir}, j.private...),
	})
	if err != nil {
		return tidying.Wait, fmt.Errorf("cannot build %s: %w", j.builds[0].Service, err)
	}

	var tidyErr error

	err = j.buildAndHandOver(ctx, session)
	tidying.Go(func() { tidyErr = session.Close(ctx) })

	return func() {
		tidying.Wait()

		if tidyErr != nil {
			Warn(j.Env, "unused builds were not removed: "+report.OneLine(tidyErr))
		}
	}, err
}

func (j buildJob) buildAndHandOver(ctx context.Context, session *build.Session) error {
	ids, err := j.buildAll(ctx, session)
	if err != nil {
		return err
	}

	before, err := j.images(ctx)
	if err != nil {
		return err
	}

	for i, b := range j.builds {
		for tag, image := range b.Images {
			// A delivery also keeps an unused image from being pruned, so only one that a jail uses is skipped.
			present := before.find(image)
			isInUse := ids[i] != "" && present.Digest == ids[i] && len(present.Jails) > 0

			if err := j.handOver(ctx, session, b, tag, isInUse); err != nil {
				return fmt.Errorf("cannot hand over the image %s: %w", image, err)
			}
		}
	}

	after, err := j.images(ctx)

	for _, b := range j.builds {
		image := b.Images[0]
		j.Results.Add(drift.Result{Target: "image/" + image, Changed: j.IsCluster() || before.find(image).Digest != after.find(image).Digest})
	}

	return err
}

// buildAll returns the builder's ID of each image. It runs one build for each CPU, and no more, because the application
// on the same host needs its memory. The first failure stops all builds.
func (j buildJob) buildAll(ctx context.Context, session *build.Session) (ids []string, _ error) {
	ids = make([]string, len(j.builds))
	built := make([]chan struct{}, len(j.builds))
	lines := &report.LinePrinter{Out: j.out}

	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(runtime.GOMAXPROCS(0))

	for i, b := range j.builds {
		built[i] = make(chan struct{})

		running.Go(func() (err error) {
			for earlier := range i {
				if j.builds[earlier].MayAffect(&b.Spec) {
					select {
					case <-built[earlier]:
					case <-ctx.Done():
					}
				}
			}

			ids[i], err = buildOne(ctx, session, b, lines)
			if err != nil {
				return fmt.Errorf("cannot build %s: %w", b.Service, err)
			}

			close(built[i])

			return nil
		})
	}

	return ids, running.Wait()
}

func buildOne(ctx context.Context, session *build.Session, b compose.Build, lines *report.LinePrinter) (id string, _ error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}

	in, out := io.Pipe()

	var printing sync.WaitGroup

	defer printing.Wait()
	defer out.Close() //nolint:errcheck // cannot fail

	printing.Go(func() {
		_ = lines.Print(LogPrefix(b.Service), in) // reading cannot fail
		_, _ = io.Copy(io.Discard, in)            // a closed output must not stop the build
	})

	_, _ = fmt.Fprintf(out, "Building %s\n", b.Images[0])

	if b.Network == "host" {
		_, _ = fmt.Fprintln(out, "The build uses the host's network, and can reach the services on loopback")
	}

	// No registry has the image of an earlier build.
	b.Pull = b.Pull && len(b.Bases) == 0

	return session.Build(ctx, &b.Spec, out)
}

// handOver sends one tag of a build to where it is needed. isInUse says that a jail on the host uses that very image.
func (j buildJob) handOver(ctx context.Context, session *build.Session, b compose.Build, tag int, isInUse bool) error {
	hasRegistry := tag > 0 || !compose.IsOnlyBuilt(j.File, j.File.AllServices()[b.Service])

	if j.pushes && hasRegistry {
		if err := session.Push(ctx, b.Tags[tag]); err != nil {
			return err
		}
	}

	if j.IsCluster() || isInUse {
		return nil
	}

	res, err := j.Send(ctx, jailapi.ReceiveImage, b.Images[tag], "", nil)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	var receiver jailapi.Receiver
	if err := json.NewDecoder(res.Body).Decode(&receiver); err != nil {
		return j.Unreachable(ctx, err)
	}

	return session.Deliver(ctx, b.Tags[tag], receiver)
}

// hostImages lists the images of a single host.
type hostImages []jailapi.Image

// images returns nil for a cluster.
func (p *Project) images(ctx context.Context) (hostImages, error) {
	if p.IsCluster() {
		return nil, nil
	}

	return client.Fetch[hostImages](ctx, &p.Client, jailapi.GetImages, "", nil)
}

// find returns the image that a reference names, or the zero value.
func (all hostImages) find(ref string) jailapi.Image {
	if i := slices.IndexFunc(all, func(image jailapi.Image) bool { return isSameImage(image.Name, ref) }); i >= 0 {
		return all[i]
	}

	return jailapi.Image{}
}

// isSameImage reports whether two references are the same once the default registry and tag are added.
func isSameImage(a, b string) bool {
	first, firstErr := name.ParseReference(a)
	second, secondErr := name.ParseReference(b)

	return firstErr == nil && secondErr == nil && first.Name() == second.Name()
}
