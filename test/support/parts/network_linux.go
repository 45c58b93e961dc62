package parts

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// InOwnNetwork runs the body of a top-level test in a new process, which has an empty network and mounts of its own. So
// all goroutines and commands share that network. It needs root.
func InOwnNetwork(t *testing.T, body func()) {
	t.Helper()
	Need(t, "root")

	const variable = "KEEL_TEST_OWN_NETWORK"

	if os.Getenv(variable) == t.Name() {
		body()
		return
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	child := exec.CommandContext(t.Context(), self, "-test.v", "-test.run=^"+regexp.QuoteMeta(t.Name())+"$")
	child.Env = append(os.Environ(), variable+"="+t.Name())
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}

	out, err := child.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		// The prefix keeps go test from reading these lines as its own.
		t.Fatalf("%v\n| %s", err, strings.ReplaceAll(string(out), "\n", "\n| "))
	}
}
