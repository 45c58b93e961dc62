package mount

import (
	"context"
	"fmt"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// These scripts revert a change to the mount point or swap area $0. They run after fstab is
// restored, and also succeed if the change was never made.
const (
	// undoMount falls back to a lazy unmount, because the services that keep a new mount busy are restarted only later.
	// It runs --make-rslave first, or the lazy unmount would also unmount everything below the source of a bind mount.
	// Pruning does not use the fallback, and fails on a busy mount.
	undoMount = `findmnt --mountpoint "$0" || exit 0
umount -- "$0" || { test -z "$` + handler.PruneVariable + `"; mount --make-rslave --target "$0"; umount --lazy -- "$0"; }`

	undoUnmount = `findmnt --mountpoint "$0" || { mount --target "$0"; findmnt --mountpoint "$0"; }`

	// In undoRemount, $1 holds the old options, $2 the remount operation and $3 the source. The script checks the
	// result, because a remount cannot unset every option.
	undoRemount = `restored() { test "$(findmnt -n -o OPTIONS --mountpoint "$0" | tail -n 1)" = "$1"; }
findmnt --mountpoint "$0" || exit 0
restored "$1" || mount -o "$2,$1" --source "$3" --target "$0"
restored "$1" || { echo "$0 keeps some new options until it is mounted again" >&2; exit 1; }`

	swapIsActive = `sed 's/ .*//; s/\\040/ /g' /proc/swaps | grep -qxF -- "$(readlink -f -- "$0")"`
	undoSwapon   = `! ` + swapIsActive + ` || swapoff -- "$0"`
	undoSwapoff  = swapIsActive + ` || swapon --priority="$1" -- "$0"`
)

// Reversible implements handler.Reverter. Every change can be undone, except for two kinds of unmount. A file system
// without an entry in fstab cannot be mounted again, and the files of a tmpfs are lost.
func (Handler) Reversible(params map[string]string, r drift.Report) bool {
	live, _ := r.At(drift.Path{"live"})
	if params["ensure"] != "absent" || live.Verdict != drift.Drift {
		return true
	}

	boot, _ := r.At(drift.Path{"fstab"})
	isTmpfs := strings.HasSuffix(fmt.Sprint(live.Observed), entry{fstype: "tmpfs"}.summary())

	return boot.Observed != nil && !isTmpfs
}

// recordUndo records how to revert the mount, remount or unmount that Keel is about to run. live
// says what is mounted now.
func (m mount) recordUndo(ctx context.Context, c handler.Call, live drift.Finding) error {
	mount := []string{"sh", "-ec", undoUnmount, m.path}
	unmount := []string{"sh", "-ec", undoMount, m.path}

	switch {
	case m.absent:
		return c.RecordCommand(ctx, handler.Command{Do: unmount, Undo: mount, Paths: m.paths()})
	case live.Observed == nil:
		return c.RecordCommand(ctx, handler.Command{Do: mount, Undo: unmount, Paths: m.paths()})
	}

	top, err := m.find(ctx, c.Query)
	if err != nil {
		return err
	}

	operation := "remount"
	if m.has("bind", "rbind") {
		operation += ",bind" // otherwise the remount would also change the source file system
	}

	return c.RecordCommand(ctx, handler.Command{
		Do:    []string{"mount", "-o", operation, "--target", m.path},
		Undo:  []string{"sh", "-ec", undoRemount, m.path, top.options, operation, m.source},
		Paths: m.paths(),
	})
}
