package cli

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/deploy"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type extractSettings struct {
	client.Client
	Backup string `flag:"backup" usage:"ID of a backup, from keel volume backups; default: the latest"`
}

func extractCommand() plugin.Command {
	return plugin.Command{
		Name:    "volume extract",
		Args:    "NAME PATH [DESTINATION]",
		Summary: "get one file or directory back from a backup",
		Long: `Copy one file or directory from a backup of the volume NAME to this machine.
PATH is relative to the top of the volume. The only file of a dump is /dump.

The copy is created in the directory DESTINATION, by default the current one, or
else under that name. If you are root, it keeps its owners and modes. Otherwise
it belongs to you. It has no symlinks, and no setuid or setgid programs. The
command overwrites nothing, and does not change the volume.`,
		Example: `  # Get a report back from the latest backup of the volume named uploads
  keel volume extract uploads 2026/report.pdf

  # Get a directory back from an earlier backup, into /tmp
  keel volume extract uploads 2026 /tmp --backup 4bba301e`,
		Settings: func() any { return &extractSettings{Client: client.Default()} },
		Complete: completeVolumes,
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			return s.(*extractSettings).run(ctx, env)
		},
	}
}

func (s *extractSettings) run(ctx context.Context, env plugin.Env) error {
	if len(env.Args) < 2 || len(env.Args) > 3 || path.Join("/", env.Args[1]) == "/" {
		return report.Usage("name a volume, a file or directory in it, and optionally a destination")
	}

	source := path.Join("/", env.Args[1])

	destination := "."
	if len(env.Args) == 3 {
		destination = env.Args[2]
	}

	files, err := s.prepareDownload(ctx, source, destination)
	if err != nil {
		return err
	}

	files.keepsOwners = env.UID == 0
	files.warn = func(text string) { deploy.Warn(env, text) }

	query := url.Values{"path": {source}, "backup": {s.Backup}}

	archive, err := s.Send(ctx, jailapi.ExtractBackup, env.Args[0], "?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	defer archive.Body.Close() //nolint:errcheck // read-only

	created := path.Join(files.to.base, files.to.rest)

	if err := files.extract(archive.Body); err != nil {
		return fmt.Errorf("%s is incomplete: %w: remove it, and see the agent's log", created, err)
	}

	_, err = fmt.Fprintln(env.Out, "created", created)

	return err
}

// prepareDownload returns the download of source, unless that would overwrite something.
func (s *extractSettings) prepareDownload(ctx context.Context, source, destination string) (download, error) {
	local, err := findLocalPath(ctx, &s.Client, destination)
	if err != nil {
		return download{}, err
	}

	files, err := newDownload(path.Base(source), false, local, destination)
	if err != nil {
		return download{}, err
	}

	files.source = source

	created := path.Join(files.to.base, files.to.rest)
	if _, err := os.Lstat(created); err == nil {
		return download{}, report.Conflictf("%s exists: name another destination", created)
	}

	return files, nil
}
