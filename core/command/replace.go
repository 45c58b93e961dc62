package command

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// Replace replaces the current process with a command, which is looked up in the PATH of env.
// It returns only on failure, after which the caller must exit.
func Replace(argv, env []string) error {
	for _, pair := range env {
		if path, ok := strings.CutPrefix(pair, "PATH="); ok {
			_ = os.Setenv("PATH", path) // if the value is invalid, syscall.Exec fails below
		}
	}

	program, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}

	return fmt.Errorf("run %s: %w", program, syscall.Exec(program, argv, env))
}
