package freebsd

import (
	"context"
	"fmt"
	"os"
	"os/signal"

	"github.com/tlspu/keel/core/command"
)

// A processSpec describes a process for Enter. It is passed as a private file, because the
// environment may be secret. jexec(8) is not an option: it would have to run on the host
// with the image's environment, including LD_PRELOAD, and it rejects numeric users.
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

func readProcessSpec(file string) (p processSpec, err error) {
	err = stateFormat().LoadFile(file, &p)
	if err == nil && len(p.Argv) == 0 {
		err = fmt.Errorf("%s does not describe a process", file)
	}

	return p, err
}

// Enter replaces the current process with the jailed process that the driver has described
// in a file. It returns only on failure.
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

	if err := attach(p); err != nil {
		return fmt.Errorf("enter jail %d: %w", p.JailID, err)
	}

	if err := os.Chdir(p.Dir); err != nil {
		return err
	}

	return command.Replace(p.Argv, p.Env)
}
