package volume_test

import (
	"context"
	"crypto/rand"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func noise(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}

	return text.String()
}

func (f *fixture) largestPack() string {
	size := func(file string) int { return int(must.Get(os.Stat(file)).Size()) }

	return slices.MaxFunc(f.files("data/*/*"), func(a, b string) int { return size(a) - size(b) })
}

func TestRepair_theBackupAfterAFailedVerificationIsRestorable(t *testing.T) {
	parts.Need(t, "root", "mount")

	corrupt := func(pack string) error {
		content := must.Get(os.ReadFile(pack))
		content[100]++

		return os.WriteFile(pack, content, 0o600)
	}

	for _, tt := range []struct {
		name   string
		kind   string
		damage func(pack string) error
	}{
		{"missing files", "files", os.Remove},
		{"corrupt files", "files", corrupt},
		{"a corrupt library", "library", corrupt},
		{"a corrupt project", "project", corrupt},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := withRestic(t, "data")
			f.options.CacheDir = t.TempDir()
			f.jails.all[0].Backups[0].Library = tt.kind == "library"

			content := noise(50_000)

			if tt.kind == "project" {
				f.jails.all[0].Application = "shop"
				f.options.Attachments = func(context.Context, string, string) ([]volume.Attachment, error) {
					write := func(_ context.Context, out io.Writer) error { return errorOf(io.WriteString(out, content)) }

					return []volume.Attachment{{Key: "image-1", Write: write}}, nil
				}
			} else {
				f.write("data", content)
			}

			f.restart()
			f.backUpAfter(0)

			f.do(tt.damage(f.largestPack()))
			f.fails(f.verify(), "run keel volume backup data")

			f.restart()
			f.do(errorOf(f.Backups.Take(f.ctx, "data")))
			f.do(f.verify())
		})
	}
}

// A damagedRepository cannot be read until it is repaired.
type damagedRepository struct {
	*fakeRepository

	isDamaged bool
	repairErr error
	repairs   int
}

func (r *damagedRepository) Restore(ctx context.Context, b restic.Backup, dir string, budget int64) error {
	if r.isDamaged {
		return restic.ErrFailed
	}

	return r.fakeRepository.Restore(ctx, b, dir, budget)
}

func (r *damagedRepository) Check(context.Context, int, int) error {
	return &restic.DamageError{Cause: restic.ErrFailed}
}

func (r *damagedRepository) Repair(context.Context, []string) error {
	r.repairs++
	r.isDamaged = r.repairErr != nil

	return r.repairErr
}

// damageAfterABackup returns once the first verification has failed.
func (f *fixture) damageAfterABackup() *damagedRepository {
	repository := &damagedRepository{fakeRepository: f.repository, isDamaged: true}

	f.options.OpenRepository = func(restic.Repository) volume.Repository { return repository }
	f.restart()
	f.declare("data")
	f.runFor(30 * time.Second)

	return repository
}

func TestRepair(t *testing.T) {
	scenarios{
		"it waits for the next backup, which is verified at once": func(f *fixture) {
			repository := f.damageAfterABackup()

			f.runFor(58 * time.Minute)
			f.equal("repairs, backups and drills", []int{repository.repairs, len(repository.archives), f.copies.drills}, []int{0, 1, 1})
			f.equal("has failed", f.Backups.Statuses()["data"].VerifyError != "", true)

			f.runFor(2 * time.Minute)
			f.equal("error", f.Backups.Statuses()["data"].VerifyError, "")

			f.runFor(time.Hour)
			f.equal("repairs", repository.repairs, 1)
		},

		"if it fails, the backup is made and reported, and no earlier one is removed": func(f *fixture) {
			repository := f.damageAfterABackup()
			repository.repairErr = errFault

			f.backUpAfter(time.Hour)
			f.equal("backups", len(repository.backups), 2)
			f.equal("is reported", strings.Contains(f.Backups.Statuses()["data"].Error, "may be damaged"), true)
		},

		"a jail that rejects its data is no reason for one": func(f *fixture) {
			repository := &damagedRepository{fakeRepository: f.repository}

			f.options.OpenRepository = func(restic.Repository) volume.Repository { return repository }
			f.copies.unready = errFault
			f.restart()
			f.declare("data")

			f.runFor(2 * time.Hour)
			f.equal("repairs", repository.repairs, 0)
		},
	}.run(t)
}
