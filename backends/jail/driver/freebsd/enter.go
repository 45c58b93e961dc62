package freebsd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"os/signal"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/command"
)

// A processSpec describes the process that Enter starts in a jail. The driver passes it in a private file, because the
// environment may be secret.
//
// The driver cannot use jexec(8) instead. That program would have to run on the host with the image's environment,
// including LD_PRELOAD, and it rejects numeric user IDs.
type processSpec struct {
	JailID     int      `json:"jailID"`
	Argv       []string `json:"argv"`
	Env        []string `json:"env"`
	Dir        string   `json:"dir"`
	UID        int      `json:"uid"`
	GID        int      `json:"gid"`
	Groups     []int    `json:"groups"`
	StopSignal string   `json:"stopSignal"`
}

// prepare writes the processSpec for a command to the given file. It returns the command line that runs the command in
// the jail.
func (j jails) prepare(ctx context.Context, file string, in jailInfo, c driver.Command) ([]string, error) {
	u, err := rootfs.LookupUser(path.Join(j.Root, in.root), c.User)
	if err != nil {
		return nil, err
	}

	if slices.Equal(c.Argv, driver.Idle()) {
		c.Argv = []string{"/bin/sleep", strconv.Itoa(math.MaxInt32)}
	}

	p := processSpec{
		JailID:     in.id,
		Argv:       c.Argv,
		Env:        c.Environment(u.Home),
		Dir:        cmp.Or(c.Dir, "/"),
		UID:        u.Uid,
		GID:        u.Gid,
		Groups:     u.Sgids,
		StopSignal: c.StopSignal,
	}

	return append(slices.Clone(j.Enter), file), saveState(ctx, file, p)
}

func readProcessSpec(file string) (p processSpec, err error) {
	err = stateFormat().LoadFile(file, &p)
	if err == nil && len(p.Argv) == 0 {
		err = fmt.Errorf("%s does not describe a process", file)
	}

	return p, err
}

// Enter reads the description of a command from the given file. It then moves the current process into the command's
// jail, and executes the command in place of this program. It returns only on failure.
func Enter(ctx context.Context, file string) error { return enter(ctx, file, attach) }

func enter(ctx context.Context, file string, attach func(processSpec) error) error {
	p, err := readProcessSpec(file)
	if err != nil {
		return err
	}

	signal.Reset()

	if err := ctx.Err(); err != nil {
		return err
	}

	// Record the command's start time as the modification time of the file, so that this program's own startup does not
	// count as running time. This must happen before attach, which makes the file unreachable. Unlike a write, it also
	// works on a full disk.
	now := time.Now()              //nolint:forbidigo // compared with the times of other files
	_ = os.Chtimes(file, now, now) // on failure, the start time is when this program was started

	if err := attach(p); err != nil {
		return fmt.Errorf("enter jail %d: %w", p.JailID, err)
	}

	if err := os.Chdir(p.Dir); err != nil {
		return err
	}

	return command.Replace(p.Argv, p.Env)
}
