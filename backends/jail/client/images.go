package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/jailapi"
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
		Example:  "  keel image pull docker.io/library/nginx:1.27",
		Run:      forEach("image", false, pullImage),
	}, {
		Name:     "image import",
		Args:     "NAME FILE|-",
		Summary:  "import an OCI archive or a root file system",
		Settings: kindSettings,
		Long: `Import a tar archive, which may be compressed. With a NAME below base/ it must
contain a root file system. With any other NAME it must be an OCI archive.
FILE can be - for standard input.`,
		Example: "  keel image import base/15.0-RELEASE base.txz\n  keel image import localhost/app:1 app.tar",
		Run:     importImage,
	}, {
		Name:     "image list",
		Summary:  "list images and the jails that use them",
		Settings: kindSettings,
		Example:  "  keel image list\n  keel get images -o json",
		Run:      printTable(getImages),
	}, {
		Name:     "image rm",
		Args:     "NAME|DIGEST...",
		Summary:  "remove images that no jail uses",
		Settings: kindSettings,
		Example:  "  keel image rm docker.io/library/nginx:1.27",
		Complete: func(ctx context.Context, _ plugin.Env, s any) []string {
			return names(ctx, getImages, s.(*Settings))
		},
		Run: forEach("image", true, func(ctx context.Context, _ plugin.Env, s *Settings, ref string) drift.Result {
			_, err := s.call(ctx, jailapi.DeleteImage, ref, nil)
			return drift.Result{Target: "image/" + ref, Changed: err == nil, Err: err}
		}),
	}}
}

func getImages(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	images, l, err := list[jailapi.Image](ctx, settingsOf(env), jailapi.GetImages, "", "")
	if name != "" && err == nil {
		images = slices.DeleteFunc(images, func(i jailapi.Image) bool { return i.Name != name })
		if len(images) == 0 {
			return l, &report.ExitError{
				Code: report.ExitNotFound,
				Err:  fmt.Errorf("image %q not found: see keel image list", name),
			}
		}

		l.Object = images[0]
	}

	l.Rows = [][]string{{"NAME", "DIGEST", "JAILS"}}
	for _, i := range images {
		l.Rows = append(l.Rows, []string{
			cmp.Or(i.Name, "-"),
			cmp.Or(report.ShortDigests(i.Digest), "-"),
			cmp.Or(strings.Join(i.Jails, ","), "-"),
		})
	}

	return l, err
}

func pullImage(ctx context.Context, env plugin.Env, s *Settings, ref string) drift.Result {
	r := drift.Result{Target: "image/" + ref}
	res, err := s.send(ctx, jailapi.PullImage, ref, "", nil)

	r.Err = err
	if err != nil {
		return r
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	for lines := json.NewDecoder(res.Body); ; {
		var p jailapi.Progress
		err := lines.Decode(&p)
		switch {
		case err != nil:
			r.Err = s.unreachable(ctx, err)
		case p.Error != "":
			r.Err = errors.New(p.Error)
		case p.Done:
			r.Changed = p.Complete > 0
		default:
			_, _ = fmt.Fprintf(env.Err, "Pulling %s: %s\n", ref, p)
			continue
		}

		return r
	}
}

func importImage(ctx context.Context, env plugin.Env, s any) error {
	if len(env.Args) != 2 {
		return usage("specify a name and a file: keel image import NAME FILE")
	}

	ref := env.Args[0]
	archive := env.In
	if env.Args[1] != "-" {
		file, err := os.Open(env.Args[1])
		if err != nil {
			return &report.ExitError{Code: report.ExitUnreadable, Err: err}
		}
		defer file.Close() //nolint:errcheck // read-only

		archive = file
	}

	res, err := s.(*Settings).send(ctx, jailapi.ImportImage, ref, "", archive)
	if err != nil {
		return err
	}

	(&report.Results{Out: env.Out}).Add(drift.Result{Target: "image/" + ref, Changed: true})
	return res.Body.Close()
}
