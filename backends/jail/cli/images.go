package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func imageCommands() []plugin.Command {
	return []plugin.Command{{
		Name:     "image pull",
		Args:     "REFERENCE...",
		Summary:  "pull images from a registry",
		Settings: kindSettings,
		Example: `  # As root on a host with a jail agent, pull nginx from Docker Hub
  keel image pull docker.io/library/nginx:1.27`,
		Run: forEach("image", false, pullImage),
	}, {
		Name:     "image import",
		Args:     "NAME FILE|-",
		Summary:  "import a saved image or a root file system",
		Settings: kindSettings,
		Long: `Import an image from a tar archive, which may be compressed. Use - as FILE to
read standard input. For xz, the agent's host needs the program xz.

If NAME starts with base/, the archive must contain a root file system. For any
other NAME, it must be an OCI or Docker archive, such as podman save or docker
save writes.`,
		Example: `  # As root on a host with a jail agent, import the file base.txz of
  # a FreeBSD release
  keel image import base/15.0-RELEASE base.txz

  # On the same host, import the file app.tar, written by docker save
  keel image import localhost/app:1 app.tar`,
		Run: importImage,
	}, {
		Name:     "image list",
		Summary:  "list images and the jails that use them",
		Settings: kindSettings,
		Example: `  # As root on a host with a jail agent, list the images
  keel image list

  # On the same host, list the images as JSON
  keel get images -o json`,
		Run: printTable(getImages),
	}, {
		Name:     "image rm",
		Args:     "NAME|DIGEST...",
		Summary:  "remove images that no jail uses",
		Settings: kindSettings,
		Example: `  # Remove an nginx image that you have pulled and that no jail uses
  keel image rm docker.io/library/nginx:1.27`,
		Complete: func(ctx context.Context, _ plugin.Env, s any) []string {
			return names(ctx, getImages, s.(*client.Client))
		},
		Run: forEach("image", true, func(ctx context.Context, _ plugin.Env, s *client.Client, ref string) drift.Result {
			_, err := s.Call(ctx, jailapi.DeleteImage, ref, nil)
			return drift.Result{Target: "image/" + ref, Changed: err == nil, Err: err}
		}),
	}, {
		Name:     "image prune",
		Summary:  "remove unused images and unfinished downloads",
		Settings: func() any { return &pruneSettings{Client: client.Default()} },
		Long: `Remove the pulled images that no jail uses, their cached layers, and the partial
downloads of interrupted pulls. An imported image is kept as long as it has a
name, because Keel could not pull it again.

Keel also removes old images automatically, but keeps the last three images of
each service or jail.`,
		Example: `  # As root on a host with a jail agent, remove the unused images
  keel image prune`,
		Run: pruneImages,
	}}
}

type pruneSettings struct {
	client.Client
	Force bool `flag:"force" short:"f" usage:"has no effect, because Keel never asks for confirmation; accepted for compatibility with Docker"`
	All   bool `flag:"all" short:"a" usage:"has no effect, because Keel always includes tagged images; accepted for compatibility with Docker"`
}

func pruneImages(ctx context.Context, env plugin.Env, s any) error {
	pruned, err := client.Fetch[jailapi.Pruned](ctx, &s.(*pruneSettings).Client, jailapi.PruneImages, "", nil)
	if err != nil {
		return err
	}

	results := report.Results{Out: env.Out, Deleting: true}
	for _, name := range pruned.Images {
		results.Add(drift.Result{Target: "image/" + name, Changed: true})
	}

	switch {
	case pruned.PartialBytes > 0:
		_, err = fmt.Fprintf(env.Out, "deleted %.1f MiB of unfinished downloads\n",
			float64(pruned.PartialBytes)/(1<<20))
	case len(pruned.Images) == 0:
		_, err = fmt.Fprintln(env.Out, "nothing to delete")
	}

	return err
}

func getImages(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	images, listing, err := list[jailapi.Image](ctx, clientOf(env), jailapi.GetImages, "", "")
	if name != "" && err == nil {
		images = slices.DeleteFunc(images, func(image jailapi.Image) bool { return image.Name != name })
		if len(images) == 0 {
			return listing, &report.ExitError{
				Code: report.ExitNotFound,
				Err:  fmt.Errorf("image %q not found: see keel image list", name),
			}
		}

		listing.Object = images[0]
	}

	listing.Rows = [][]string{{"NAME", "DIGEST", "JAILS"}}
	for _, image := range images {
		listing.Rows = append(listing.Rows, []string{
			cmp.Or(image.Name, "-"),
			cmp.Or(report.ShortDigests(image.Digest), "-"),
			cmp.Or(strings.Join(image.Jails, ","), "-"),
		})
	}

	return listing, err
}

func pullImage(ctx context.Context, env plugin.Env, s *client.Client, ref string) drift.Result {
	return s.PullImage(ctx, env.Err, ref)
}

func importImage(ctx context.Context, env plugin.Env, s any) error {
	if len(env.Args) != 2 {
		return report.Usage("specify a name and a file: keel image import NAME FILE")
	}

	ref := env.Args[0]

	archive, err := openArchive(ctx, s.(*client.Client), env.Args[1], env.In)
	if err != nil {
		return err
	}
	defer archive.Close() //nolint:errcheck // read-only

	res, err := s.(*client.Client).Send(ctx, jailapi.ImportImage, ref, "", archive)
	if err != nil {
		return err
	}

	results := report.Results{Out: env.Out}
	results.Add(drift.Result{Target: "image/" + ref, Changed: true})
	return res.Body.Close()
}
