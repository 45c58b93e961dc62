package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/parts"
)

func TestJailCluster_administration(t *testing.T) {
	t.Parallel()
	runWithDaemons(t, "testdata/jailcluster.sh")
}

// The contract of the fifth design is in TestKata_restarts.
func TestOriginalDesigns(t *testing.T) {
	t.Parallel()
	parts.Need(t, "curl")
	runWithDaemons(t, "testdata/designs.sh")
}

// runWithDaemons runs a script in an empty directory, and kills what it leaves running.
func runWithDaemons(t *testing.T, file string) {
	script, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	bin, dir := keel(t), t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), await.Timeout())
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", string(script))
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, log, log, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }()
	if err := cmd.Wait(); err != nil {
		out, _ := os.ReadFile(log.Name())
		t.Fatalf("%v\n%s", err, out)
	}
}
