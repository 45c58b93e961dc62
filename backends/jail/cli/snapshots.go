package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type snapshotSettings struct {
	Client
	MaxPause time.Duration `flag:"max-pause" usage:"on Linux: how long the jails may be paused; after that time, they resume and the command fails"`
}

type exportSettings struct {
	snapshotSettings
	Snapshot string `flag:"snapshot" usage:"name of a snapshot of the volume"`
}

type importSettings struct {
	Client
	Replace bool `flag:"replace" usage:"replace the content of an existing volume; the previous content is kept as a snapshot"`
}

func defaultSnapshotSettings() snapshotSettings {
	return snapshotSettings{Client: defaultClient(), MaxPause: jailapi.DefaultMaxPause}
}

// connection returns c. The settings of every command inherit this method, so completeVolumes can get the Client from
// any of them.
func (c *Client) connection() *Client { return c }

func completeVolumes(ctx context.Context, _ plugin.Env, s any) []string {
	return names(ctx, getVolumes, s.(interface{ connection() *Client }).connection())
}

func snapshotCommands() []plugin.Command {
	return []plugin.Command{{
		Name:    "volume snapshot",
		Args:    "NAME",
		Summary: "take a snapshot of a volume",
		Long: `Take a snapshot of a volume. The snapshot also includes all other volumes of the
jails that use this volume, at the same instant.

On FreeBSD, this is a ZFS snapshot. On Linux, Keel copies the files while the
jails run, and then pauses the jails to copy the remaining changes. The copy
uses reflinks if the file system supports them.`,
		Example: `  # Take a snapshot of the volume named postgres-data
  keel volume snapshot postgres-data`,
		Settings: func() any { return new(defaultSnapshotSettings()) },
		Complete: completeVolumes,
		Run:      takeSnapshot,
	}, {
		Name:    "volume snapshots",
		Args:    "NAME",
		Summary: "list the snapshots of a volume",
		Example: `  # List the snapshots of the volume named postgres-data
  keel volume snapshots postgres-data`,
		Settings: kindSettings,
		Complete: completeVolumes,
		Run:      listSnapshots,
	}, {
		Name:    "volume export",
		Args:    "NAME FILE|-",
		Summary: "write a volume to a tar archive",
		Long: `Write a volume to a tar archive. The archive holds the content of the volume at
one instant. With --snapshot, it holds the content of that snapshot instead.

FILE is only created once the archive is complete. Use - as FILE to write to
standard output.`,
		Example: `  # Write the volume named postgres-data to data.tar
  keel volume export postgres-data data.tar

  # With zstd installed, write the same volume to a compressed archive
  keel volume export postgres-data - | zstd >data.tar.zst`,
		Settings: func() any { return &exportSettings{snapshotSettings: defaultSnapshotSettings()} },
		Complete: completeVolumes,
		Run:      exportVolume,
	}, {
		Name:    "volume import",
		Args:    "NAME FILE|-",
		Summary: "create or replace a volume from a tar archive",
		Long: `Create a volume from a tar archive, which may be compressed. To overwrite an
existing volume, add --replace. Nothing is changed unless the whole archive is
valid.

Use - as FILE to read standard input. In a cluster, choose the node for a new
volume with --node.`,
		Example: `  # As root on a host with a jail agent, create a volume from the
  # archive data.tar
  keel volume import postgres-copy data.tar

  # Overwrite the existing volume postgres-data with the archive data.tar
  keel volume import postgres-data data.tar --replace`,
		Settings: func() any { return &importSettings{Client: defaultClient()} },
		Complete: completeVolumes,
		Run:      importVolume,
	}}
}

// copyData is like fetch, but has no timeout, for an endpoint that may take long. The upload argument is the request
// body, and may be nil.
func copyData[T any](
	ctx context.Context, s *Client, pattern, name string, query url.Values, upload io.Reader,
) (T, error) {
	var result T

	res, err := s.send(ctx, pattern, name, "?"+query.Encode(), upload)
	if err != nil {
		return result, err
	}
	defer res.Body.Close() //nolint:errcheck // it was read to its end

	text, err := localfile.ReadAll(res.Body, res.ContentLength)
	if err != nil {
		return result, s.unreachable(ctx, err)
	}

	err = response{status: res.StatusCode, body: text, json: s.Context != ""}.decode(&result)

	return result, err
}

// streamToCluster implements send for an endpoint of a control plane that may take long. Such a request must not be
// repeated, so the client first finds the leading control plane with a separate request.
func (c *Client) streamToCluster(ctx context.Context, method, path string, upload io.Reader) (*http.Response, error) {
	client, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}

	if c.Node != "" {
		path = "/nodes/" + url.PathEscape(c.Node) + path
	}

	res, err := client.Stream(ctx, method, path, upload)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		defer res.Body.Close() //nolint:errcheck // read-only
		return nil, responseError(res)
	}

	return res, err
}

func takeSnapshot(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*snapshotSettings)

	if len(env.Args) != 1 {
		return usage("name one volume; keel volume list shows the names")
	}

	query := url.Values{"maxPause": {s.MaxPause.String()}}

	taken, err := copyData[jailapi.Taken](ctx, &s.Client, jailapi.TakeSnapshot, env.Args[0], query, nil)
	if err != nil {
		return err
	}

	pause := ""
	if taken.PauseSeconds > 0 {
		pause = fmt.Sprintf(", with a pause of %.0f ms", taken.PauseSeconds*1000)
	}

	_, err = fmt.Fprintf(env.Out, "created snapshot %s of %s%s\n", taken.Name, strings.Join(taken.Volumes, ", "), pause)

	return err
}

func listSnapshots(ctx context.Context, env plugin.Env, s any) error {
	if len(env.Args) != 1 {
		return usage("name one volume; keel volume list shows the names")
	}

	snapshots, err := fetch[[]jailapi.Snapshot](ctx, s.(*Client), jailapi.GetSnapshots, env.Args[0], nil)
	if err != nil {
		return err
	}

	rows := [][]string{{"NAME", "CREATED", "VOLUMES"}}
	for _, snapshot := range snapshots {
		rows = append(rows, []string{
			snapshot.Name,
			snapshot.Created.Format(time.RFC3339),
			strings.Join(snapshot.Volumes, ","),
		})
	}

	return report.WriteTable(env.Out, rows)
}

// volumesOf returns the names of all volumes in the named snapshot of a volume. One snapshot can cover several volumes.
func (c *Client) volumesOf(ctx context.Context, volume, name string) ([]string, error) {
	snapshots, err := fetch[[]jailapi.Snapshot](ctx, c, jailapi.GetSnapshots, volume, nil)
	if err != nil {
		return nil, err
	}

	index := slices.IndexFunc(snapshots, func(snapshot jailapi.Snapshot) bool {
		return snapshot.Name == name
	})

	if index < 0 {
		return nil, &report.ExitError{
			Code: report.ExitNotFound,
			Err:  fmt.Errorf("volume %s has no snapshot %q: keel volume snapshots %[1]s lists them", volume, name),
		}
	}

	return snapshots[index].Volumes, nil
}

func printRestored(out io.Writer, verb string, restored jailapi.Restored) error {
	text := verb + " " + strings.Join(restored.Volumes, ", ")
	if restored.Kept != "" {
		text += "; the previous content is in snapshot " + restored.Kept
	}

	_, err := fmt.Fprintln(out, text)

	return err
}

func removeSnapshot(ctx context.Context, env plugin.Env, s *removeVolumeSettings) error {
	volume := env.Args[0]

	if !s.Yes {
		volumes, err := s.volumesOf(ctx, volume, s.Snapshot)
		if err != nil {
			return err
		}

		return usage(fmt.Sprintf("snapshot %s of %s would be lost: confirm with --yes",
			s.Snapshot, strings.Join(volumes, ", ")))
	}

	query := url.Values{"snapshot": {s.Snapshot}}

	deleted, err := copyData[jailapi.Snapshot](ctx, &s.Client, jailapi.DeleteSnapshot, volume, query, nil)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(env.Out, "deleted snapshot %s of %s\n", deleted.Name, strings.Join(deleted.Volumes, ", "))

	return err
}

func exportVolume(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*exportSettings)

	if len(env.Args) != 2 {
		return usage("specify a volume and a file: keel volume export NAME FILE")
	}

	file := env.Args[1]
	if file == "-" && report.IsTerminal(env.Out) {
		return usage("cannot write an archive to a terminal: redirect the output, or name a file")
	}

	var to localPath

	if file != "-" {
		var err error

		to, err = s.findLocalPath(ctx, file)
		if err != nil {
			return err
		}
	}

	query := url.Values{"snapshot": {s.Snapshot}, "maxPause": {s.MaxPause.String()}}

	res, err := s.send(ctx, jailapi.ExportVolume, env.Args[0], "?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	if file == "-" {
		_, err = io.Copy(env.Out, res.Body)
	} else {
		err = writePrivateFile(ctx, to, res.Body)
	}

	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w; if the volume's disk is full, stop its jails or raise --max-pause", s.unreachable(ctx, err))
	}

	return err
}

// writePrivateFile writes content to a file that only its owner can read. An existing file is replaced only after all
// of the content has arrived.
func writePrivateFile(ctx context.Context, to localPath, content io.Reader) error {
	dir, err := host.OpenTree(to.base)
	if err != nil {
		return err
	}

	_, err = dir.Put(ctx, to.rest, content, host.Attr{Private: true})

	return errors.Join(err, dir.Close())
}

func importVolume(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*importSettings)

	if len(env.Args) != 2 {
		return usage("specify a volume and a file: keel volume import NAME FILE")
	}

	archive, err := s.openArchive(ctx, env.Args[1], env.In)
	if err != nil {
		return err
	}
	defer archive.Close() //nolint:errcheck // read-only

	query := url.Values{"replace": {strconv.FormatBool(s.Replace)}}

	restored, err := copyData[jailapi.Restored](ctx, &s.Client, jailapi.ImportVolume, env.Args[0], query, archive)
	if err != nil {
		return err
	}

	return printRestored(env.Out, "imported", restored)
}
