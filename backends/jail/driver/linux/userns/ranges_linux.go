package userns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"
)

// A Range is a block of [Size] user and group IDs on the host, to which the IDs of one jail are mapped. Its value is
// the first ID, the one that the jail's root user has on the host. The zero value is for a jail that has the host's own
// IDs.
type Range uint32

// Size is the number of IDs in a Range. Kubernetes and Podman use the same size.
const Size = 1 << 16

// The first and the last Range that a Pool hands out. They are above the IDs that SSSD and systemd-nspawn use, and
// below systemd's "foreign" IDs. See https://systemd.io/UIDS-GIDS.
const (
	firstRange Range = 0x78000000
	lastRange  Range = 0x7ffd0000
)

// Check returns an error if one of the IDs, as seen inside the jail, does not fit into the Range. The zero Range
// accepts every ID.
func (r Range) Check(ids ...int) error {
	for _, id := range ids {
		if r != 0 && id >= Size {
			return fmt.Errorf("the ID %d is outside the %d IDs of a user namespace: use a lower ID, "+
				"or set hostUsers: true", id, Size)
		}
	}

	return nil
}

// A Pool gives each jail a [Range] of IDs that no other jail has. It is safe for concurrent use for different jails.
type Pool struct {
	// Dir holds the claims and the exposed roots, and must be cleared at a reboot. All users need search permission on
	// its parents, because runc opens a root with the IDs of the jail's root user.
	Dir string

	// Delegated lists files in the format of subuid(5). The Pool does not use the IDs in these files, because they
	// belong to other users.
	Delegated []string
}

// claimSuffix ends the name of a claim. A claim is a symlink that is named after a Range, and whose target is the name
// of the jail that owns the Range.
const claimSuffix = ".jail"

func (p Pool) dir(r Range) string { return fmt.Sprintf("%s/%d", p.Dir, r) }

// Root returns the path at which [Pool.Expose] bind-mounts the root file system of the jail that
// has the ID range r.
func (p Pool) Root(r Range) string { return p.dir(r) + "/root" }

// Claim reserves a free Range for a jail, and returns it.
func (p Pool) Claim(jail string) (Range, error) {
	var delegated []user.SubID

	for _, file := range p.Delegated {
		entries, err := user.ParseSubIDFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, fmt.Errorf("find unused IDs: %w", err)
		}

		delegated = append(delegated, entries...)
	}

	if err := errors.Join(os.MkdirAll(p.Dir, 0o700), os.Chmod(p.Dir, 0o711)); err != nil {
		return 0, err
	}

	for r := firstRange; r <= lastRange; r += Size {
		overlaps := func(ids user.SubID) bool { return ids.SubID < int64(r)+Size && int64(r) < ids.SubID+ids.Count }
		if slices.ContainsFunc(delegated, overlaps) {
			continue
		}

		if err := os.Symlink(jail, p.dir(r)+claimSuffix); !errors.Is(err, fs.ErrExist) {
			return r, err
		}
	}

	return 0, fmt.Errorf("all IDs from %d to %d are in use: stop a jail, or remove ranges of these IDs from %s",
		firstRange, lastRange+Size-1, strings.Join(p.Delegated, " and "))
}

// Expose bind-mounts a jail's root directory at p.Root(r), so that the jail's root user can reach
// it although that user is unprivileged on the host. Nobody else but the host's root user can
// access that path.
func (p Pool) Expose(r Range, root string) error {
	if err := os.MkdirAll(p.Root(r), 0o700); err != nil {
		return err
	}

	if err := errors.Join(os.Chown(p.dir(r), 0, int(r)), os.Chmod(p.dir(r), 0o710)); err != nil {
		return err
	}

	return os.NewSyscallError("mount", unix.Mount(root, p.Root(r), "", unix.MS_BIND, ""))
}

// Release undoes Claim and Expose for a jail, which must have no running processes. It does nothing if the jail has no
// range.
func (p Pool) Release(jail string) error {
	claims, err := filepath.Glob(p.Dir + "/*" + claimSuffix)

	for _, claim := range claims {
		if owner, _ := os.Readlink(claim); owner != jail { // another jail's claim may be gone by now
			continue
		}

		dir := strings.TrimSuffix(claim, claimSuffix)
		_ = unix.Unmount(dir+"/root", unix.MNT_DETACH) // if this fails, the removal below reports an error

		for _, path := range []string{dir + "/root", dir, claim} {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}

	return err
}
