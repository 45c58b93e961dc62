package revert

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/parts"
)

const user = 1001

// The plan takes /shop back from the user first. After that, nothing shows that the user could rename /shop/data.
func TestPlan_keepsADirectoryThatAUserHasSwapped(t *testing.T) {
	parts.Need(t, "root")

	for _, mode := range []Mode{KeepLater, Overwrite, Rollback} {
		f := newFixture(t)
		f.Write("/shop/data/upload", "")
		f.Write("/shop/private/key", "")
		f.Must(os.Chown(f.Root+"/shop/data", user, 0))

		tree := f.Tree.WithUndo(t.Context(), f)
		_, takeErr := tree.Chattr("/shop/data", host.Attr{UID: new(0)})
		_, giveErr := tree.Chattr("/shop", host.Attr{UID: new(user)})
		f.Must(errors.Join(takeErr, giveErr, f.log.Seal(t.Context())))

		f.Must(os.Rename(f.Root+"/shop/data", f.Root+"/shop/old"))
		f.Must(os.Rename(f.Root+"/shop/private", f.Root+"/shop/data"))

		f.ExpectError(errors.Join(f.plan(Options{Mode: mode}).Problems()...), "kept /shop/data: it is not the same file that Keel changed")
		f.ExpectError(f.revert(Options{Mode: mode}), "swapped")

		if info, err := f.Tree.Stat("/shop/data"); err != nil || info.UID != 0 {
			t.Errorf("mode %d: the private directory belongs to %d, %v", mode, info.UID, err)
		}
	}
}

func TestPlan_returnsNoPrivateLinesToAUsersFile(t *testing.T) {
	parts.Need(t, "root")

	f := newFixture(t)
	f.shared = true
	f.Write("/shop/env", "a\nsecret\n")
	f.Must(errors.Join(os.Chmod(f.Root+"/shop/env", 0o600), os.Chown(f.Root+"/shop", user, 0)))
	f.Must(f.Put(f, "/shop/env", "a\n"))
	f.Write("/shop/env", "a\nb\n")

	// The user swaps the file after the decision, and before the write.
	p := f.plan(Options{})
	f.Must(os.Chown(f.Root+"/shop/env", user, 0))
	f.ExpectError(p.restoreFile(t.Context(), p.Actions()[0]), "swapped")

	f.ExpectError(f.revert(Options{}), "kept /shop/env")
	f.Expect("/shop/env", "a\nb\n")
}

func TestPlan_runsNoCommandWhosePathOthersCanRedirect(t *testing.T) {
	f := newFixture(t)
	f.Write("/shop/data/x", "")
	f.add(host.UndoRecord{Command: []string{"umount", "/shop/data"}, Redo: []string{"mount", "/shop/data"}, Paths: []string{"/shop/data"}})

	f.Must(os.Chmod(f.Root+"/shop", 0o777))
	f.ExpectError(f.revert(Options{Mode: Rollback}), "cannot safely use /shop/data")

	if ran := f.Ran(); ran != "" {
		t.Errorf("it ran %s", ran)
	}

	redo := f.Tree.UndoLog("/var/lib/keel/redo")

	f.Must(os.Chmod(f.Root+"/shop", 0o755))
	f.Must(f.revert(Options{Recorder: redo}))

	if records, err := redo.Records(); err != nil || strings.Join(records[0].Paths, " ") != "/shop/data" {
		t.Errorf("the undo of the undo would not check the path: %v", err)
	}
}
