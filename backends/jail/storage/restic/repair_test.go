package restic_test

import (
	"errors"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/test/support/must"
)

// These scripts set $pack to the pack file with the content of the files, or to the one with the directories.
const (
	dataPack = `pack=$(ls -S "$RESTIC_REPOSITORY"/data/*/* | head -1); `
	treePack = `pack=$(ls -S "$RESTIC_REPOSITORY"/data/*/* | tail -1); `
)

const rot = "echo rot | dd of=$pack bs=1 seek=40 conv=notrunc"

func (f *fixture) findDamage() *restic.DamageError {
	f.Helper()

	err := f.Check(f.Context(), 1, 1)

	damage, isDamaged := errors.AsType[*restic.DamageError](err)
	if !isDamaged {
		f.Fatalf("the check has returned %v", err)
	}

	return damage
}

// storeAfter makes a backup with the given one as its parent.
func (f *fixture) storeAfter(parent restic.Backup) restic.Backup {
	f.Helper()

	next := parent
	next.Parent = parent.ID
	next.Created = parent.Created.Add(time.Hour)

	var err error

	next.ID, _, err = f.Store(f.Context(), f.volume, next)
	must.NoError(f.T, err)

	return next
}

func TestRepair_makesTheNextBackupRestorable(t *testing.T) {
	for name, damage := range map[string]string{
		"deleted content":     dataPack + "rm $pack",
		"changed content":     dataPack + rot,
		"changed directories": treePack + rot,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			first := f.storeLibrary("mkdir a; head -c 100K /dev/urandom >a/photo")

			f.shell(damage)
			f.Cache = ""
			must.NoError(t, f.Repair(t.Context(), f.findDamage().Packs))

			second := f.storeAfter(first)

			must.NoError(t, f.ReadAll(t.Context(), second))
			must.NoError(t, f.ReadAll(t.Context(), first)) // it has the same files
			must.NoError(t, f.Check(t.Context(), 1, 1))
		})
	}
}

func TestRepair_deletesNoIntactData(t *testing.T) {
	f := newFixture(t)
	backup := f.storeLibrary("head -c 100K /dev/urandom >photo")

	pack := f.shell(dataPack + `printf %s "$pack"`)
	intact := must.Get(os.ReadFile(pack))

	t.Log("the operator puts a copy of the file back")
	f.shell(dataPack + rot)
	damage := f.findDamage()

	must.NoError(t, os.WriteFile(pack, intact, 0o600))
	must.NoError(t, f.Repair(t.Context(), damage.Packs))
	must.NoError(t, f.ReadAll(t.Context(), backup))

	t.Log("the other file in a corrupt pack is salvaged, or the pack is kept")
	f.shell(dataPack + "echo rot | dd of=$pack bs=1 seek=50000 conv=notrunc")
	must.NoError(t, f.Repair(t.Context(), f.findDamage().Packs))

	if _, err := os.Stat(f.path + "/damaged/" + path.Base(pack)); err != nil {
		f.prints("restic dump latest /file", "precious\n")
	}
}

func TestCheck_namesTheBackupsThatHaveLostData(t *testing.T) {
	f := newFixture(t)
	first := f.storeLibrary("head -c 100K /dev/urandom >photo")

	f.shell(dataPack + rot + "; rm photo")
	must.NoError(t, f.Repair(t.Context(), f.findDamage().Packs))

	second := f.storeAfter(first)
	third := f.storeAfter(second)

	remedy := "restic forget " + first.ShortID()

	for _, err := range []error{f.Check(t.Context(), 1, 1), f.Forget(t.Context(), []string{second.ID}, true)} {
		if err == nil || !strings.HasSuffix(err.Error(), remedy) {
			t.Errorf("got %v, want the remedy %s", err, remedy)
		}
	}

	f.shell(remedy)
	must.NoError(t, errors.Join(f.Check(t.Context(), 1, 1), f.ReadAll(t.Context(), third)))
}
