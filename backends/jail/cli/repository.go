package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type repositorySettings struct {
	Client
	Secret  string `flag:"secret" usage:"Secret of the repository, if the volume has no backup plan here"`
	FromEnv bool   `flag:"from-env" usage:"take the repository from RESTIC_REPOSITORY, RESTIC_PASSWORD and the variables of its storage"`
}

func (s *repositorySettings) namesRepository() bool { return s.Secret != "" || s.FromEnv }

// useRepository is copyData with the repository that the flags name.
func useRepository[T any](ctx context.Context, s *repositorySettings, pattern, volume string, query url.Values) (result T, err error) {
	query.Set("secret", s.Secret)

	if !s.FromEnv {
		return copyData[T](ctx, &s.Client, pattern, volume, query, nil)
	}

	if s.Secret != "" {
		return result, usage("use either --secret or --from-env")
	}

	values, err := restic.FromEnvironment(os.Getenv)
	if err != nil {
		return result, usage("the environment " + err.Error())
	}

	body, _ := json.Marshal(values) // plain data
	query.Set("secret", "from-env")

	return copyData[T](ctx, &s.Client, pattern, volume, query, bytes.NewReader(body))
}

// allBackups returns the content of a repository by volume, the oldest first.
func (s *repositorySettings) allBackups(ctx context.Context) (map[string][]jailapi.Backup, error) {
	if !s.namesRepository() {
		return nil, usage("name a volume, or a repository with --secret or --from-env")
	}

	backups, err := useRepository[[]jailapi.Backup](ctx, s, jailapi.FindBackups, jailapi.AllVolumes, url.Values{})

	byVolume := map[string][]jailapi.Backup{}
	for _, backup := range backups {
		byVolume[backup.Volume] = append(byVolume[backup.Volume], backup)
	}

	return byVolume, err
}

// listVolumes has a row for each ID.
func (s *repositorySettings) listVolumes(ctx context.Context, env plugin.Env) error {
	byVolume, err := s.allBackups(ctx)
	if err != nil {
		return err
	}

	rows := [][]string{{"VOLUME", "ID", "APPLICATION", "BACKUPS", "LAST BACKUP", "HOST"}}

	for _, volume := range slices.Sorted(maps.Keys(byVolume)) {
		count := map[string]int{}
		for _, backup := range byVolume[volume] {
			count[backup.Series]++
		}

		for _, last := range slices.Backward(byVolume[volume]) {
			if count[last.Series] == 0 {
				continue
			}

			rows = append(rows, []string{
				document.Printable(volume),
				document.Printable(fmt.Sprintf("%.8s", last.Series)),
				document.Printable(last.Application),
				strconv.Itoa(count[last.Series]),
				last.Created.Format(time.RFC3339),
				document.Printable(last.Host),
			})

			delete(count, last.Series)
		}
	}

	return report.WriteTable(env.Out, rows)
}

// chooseForApplication returns one backup for each volume of an application.
func (s *repositorySettings) chooseForApplication(ctx context.Context, application string, ids []string) ([]jailapi.Backup, error) {
	byVolume, err := s.allBackups(ctx)
	if err != nil {
		return nil, err
	}

	var wanted []backup.Volume

	for _, volume := range slices.Sorted(maps.Keys(byVolume)) {
		backups := byVolume[volume]

		if last := backups[len(backups)-1]; last.Application == application {
			wanted = append(wanted, backup.Volume{Name: volume, Schedule: last.Schedule})
		}
	}

	if len(wanted) == 0 {
		return nil, fmt.Errorf("the repository has no volume of application %q: keel volume backups lists what it has", application)
	}

	return backup.Select(wanted, byVolume, ids)
}
