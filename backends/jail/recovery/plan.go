package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/report"
)

// A source is a repository with its backups.
type source struct {
	restic.Repository

	values      apijail.SecretData
	backups     []restic.Backup
	attachments []restic.Attachment
}

func openSource(ctx context.Context, values apijail.SecretData) (*source, error) {
	config, err := restic.ParseConfig(values)
	if err != nil {
		return nil, err
	}

	s := &source{Repository: restic.Repository{Config: config}, values: values}
	s.backups, err = s.List(ctx, jailapi.AllVolumes)

	return s, err
}

// of returns the backups with a volume's name, oldest first.
func (s *source) of(volume string) (backups []jailapi.Backup) {
	for _, b := range s.backups {
		if b.Volume == volume {
			backups = append(backups, backup.Describe(b, ""))
		}
	}

	return backups
}

// read passes the attachment with a key to the given function.
func (s *source) read(ctx context.Context, key string, load func(io.Reader) error) (err error) {
	if s.attachments == nil {
		s.attachments, err = s.Attachments(ctx)
		if err != nil {
			return err
		}
	}

	attachment, exists := restic.FindAttachment(s.attachments, key)
	if !exists {
		return errors.New("it is missing from the repository")
	}

	return s.ReadAttachment(ctx, attachment, load)
}

// A volume is a volume of the application with the backup that it gets.
type volume struct {
	apijail.Volume

	source *source
	backup jailapi.Backup

	isRestored bool // by an earlier run
}

// plan reads the project, and chooses the backups. It changes nothing.
func (r *recovery) plan(ctx context.Context, values apijail.SecretData) (err error) {
	r.source, err = openSource(ctx, values)

	// One damaged backup must not hide those that the operator has named.
	if err != nil && (r.source == nil || len(r.source.backups) == 0 || len(r.env.Args) < 2) {
		return err
	}

	name, err := r.chooseApplication()
	if err != nil {
		return err
	}

	ids := r.env.Args[min(1, len(r.env.Args)):]

	anchor, err := chooseProject(r.source, name, ids)
	if err != nil {
		return err
	}

	key, _, _ := strings.Cut(anchor.Attachments, " ")

	err = r.source.read(ctx, key, func(archive io.Reader) (err error) {
		r.bundle, err = bundle.Decode(key, archive)
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot read the project of backup %s: %w: name an earlier backup", anchor.ShortID(), err)
	}

	if r.bundle.Application != name {
		return fmt.Errorf("backup %s has the project of another application: name an earlier backup", anchor.ShortID())
	}

	if !r.TakeOver {
		isolate(r.bundle)
	}

	r.machine, err = newMachine(r.bundle, r.Socket, r.source.Config.LocalPath())
	if err != nil {
		return err
	}

	return r.chooseBackups(ctx, ids)
}

func (r *recovery) chooseApplication() (string, error) {
	var names []string
	for _, b := range r.source.backups {
		names = append(names, b.Application)
	}

	names = slices.Compact(slices.Sorted(slices.Values(names)))

	switch {
	case len(names) == 0:
		return "", client.Refusal(jailapi.NotFound, "the repository has no backups that Keel has made: check RESTIC_REPOSITORY")
	case len(r.env.Args) > 0 && slices.Contains(names, r.env.Args[0]):
		return r.env.Args[0], nil
	case len(r.env.Args) == 0 && len(names) == 1:
		return names[0], nil
	default:
		return "", report.Usage(fmt.Sprintf("name one of the applications in the repository: %.500q", strings.Join(names, ", ")))
	}
}

// chooseProject returns the backup whose project is recovered: the newest of the named backups, or else the newest one of
// the original. The newest one of all may be that of a staging copy.
func chooseProject(s *source, application string, ids []string) (restic.Backup, error) {
	candidates := slices.DeleteFunc(slices.Clone(s.backups), func(b restic.Backup) bool {
		return b.Application != application || b.Attachments == ""
	})

	slices.Reverse(candidates)

	if len(candidates) == 0 {
		return restic.Backup{}, client.Refusal(jailapi.NotFound, fmt.Sprintf("the repository has the volumes of %s, but "+
			"not its project: if x-keel.projectBackup names another repository, use that one; otherwise copy the project "+
			"to this host, run keel compose up, and then keel volume restore %[1]s --application", application))
	}

	if len(ids) == 0 {
		line, err := backup.Lineage(backup.Volume{Name: candidates[0].Volume}, s.of(candidates[0].Volume))
		if err != nil {
			return restic.Backup{}, fmt.Errorf("%w; here, give the ID after the application's name", err)
		}

		for _, b := range line {
			ids = append(ids, b.ID)
		}
	}

	named := slices.IndexFunc(candidates, func(b restic.Backup) bool { return slices.Contains(ids, b.ShortID()) })

	return candidates[max(0, named)], nil
}

// chooseBackups finds a backup for each volume that declares one. The repository of the environment takes the place of
// the one that the project names, which may have moved or have got another key.
func (r *recovery) chooseBackups(ctx context.Context, ids []string) error {
	sources := map[string]*source{r.bundle.Repository: r.source}
	available := map[string][]jailapi.Backup{}

	for _, secret := range r.bundle.Secrets {
		isUsed := slices.ContainsFunc(r.declared(), func(v apijail.Volume) bool { return v.Backup.Secret == secret.Metadata.Name })
		if !isUsed || sources[secret.Metadata.Name] != nil {
			continue
		}

		other, err := openSource(ctx, secret.Values())
		if err != nil {
			return fmt.Errorf("the repository of secret %.100q: %w", secret.Metadata.Name, err)
		}

		sources[secret.Metadata.Name] = other
	}

	var wanted []backup.Volume

	for _, v := range r.declared() {
		from := sources[v.Backup.Secret]
		if from == nil || len(from.of(v.Name)) == 0 {
			r.bundle.LeaveOutVolume(v)
			continue
		}

		backups := from.of(v.Name)
		available[v.Name] = backups

		wanted = append(wanted, backup.Volume{Name: v.Name, Schedule: backups[len(backups)-1].Schedule})
		r.volumes = append(r.volumes, volume{Volume: v, source: from})
	}

	chosen, err := backup.Select(wanted, available, ids)

	for i := range chosen {
		r.volumes[i].backup = chosen[i]
	}

	return err
}

// declared returns the volumes that have a backup, each once.
func (r *recovery) declared() (volumes []apijail.Volume) {
	for _, jail := range r.bundle.Jails {
		for _, v := range jail.Spec.Volumes {
			if v.Backup.IsSet() && !slices.ContainsFunc(volumes, func(other apijail.Volume) bool { return other.Name == v.Name }) {
				volumes = append(volumes, v)
			}
		}
	}

	return volumes
}
