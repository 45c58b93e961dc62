package packages

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// Repositories can have a password in their address, which dnf and yum print.
func TestLockRetry_hidesPasswordsOfRepositories(t *testing.T) {
	c := command.Cmd{Argv: []string{"dnf", "makecache"}}
	failed := &command.ExitError{Cmd: c, Code: 1, Stderr: "Couldn't connect to server for https://ci:hunter2@repo.example/x and https://token2@repo.example/y\n"}
	machine := &recorded.Runner{Script: []recorded.Exchange{{Cmd: c, Err: failed}}}
	_, err := retryingRunner{client: client{Handler: withFake()}, files: contract.Call(t, t.TempDir(), machine, nil).Files, next: machine, action: Refresh}.Run(t.Context(), c)
	if err == nil || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "token2") || !strings.Contains(err.Error(), "https://repo.example/x and https://repo.example/y") {
		t.Errorf("got %v, want the addresses without passwords", err)
	}
}

// lockApt creates what /proc shows while process 7, an apt-get, has the lock.
func lockApt(t *testing.T, root string) {
	t.Helper()
	put(t, root, map[string]string{"/var/lib/dpkg/lock-frontend": "", "/proc/7/comm": "apt-get\n", "/proc/7/fd/x": ""})
	info, err := contract.View(t, root).Stat("/var/lib/dpkg/lock-frontend")
	if err == nil {
		put(t, root, map[string]string{"/proc/locks": fmt.Sprintf("1: POSIX  ADVISORY  WRITE 7 08:01:%d 0 EOF\n", info.Inode())})
		err = os.Symlink("/var/lib/dpkg/lock-frontend", filepath.Join(root, "proc/7/fd/4"))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A command that fails for another reason is an error, also while another program has a
// lock: that may be in a container, whose files have the same names and numbers.
func TestLockRetry_waitsOnlyForALock(t *testing.T) {
	for message, waits := range map[string]bool{
		"E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7 (apt-get)\n": true,
		"dpkg: error: dpkg frontend lock was locked by another process with pid 7\n":             true,
		"Running as unit: keel-packages.service\nFinished with result: exit-code\n":              true, // of a host without a journal
		"dpkg-query: error: parsing file '/var/lib/dpkg/status' near line 1\n":                   false,
	} {
		synctest.Test(t, func(t *testing.T) {
			root := t.TempDir()
			put(t, root, map[string]string{"/etc/os-release": "ID=debian\n"})
			lockApt(t, root)
			run := responses{"dpkg-query": func([]string) (string, error) { return "", &command.ExitError{Code: 2, Stderr: message} }}
			_, _, err := with(managers()).Observe(t.Context(), contract.Call(t, root, run, map[string]string{"name": "keel-tool"}).Request)
			wait := (*drift.Wait)(nil)
			if err == nil || errors.As(err, &wait) != waits || waits && !strings.Contains(wait.Reason, "process 7 (apt-get)") {
				t.Errorf("got %v for %s", err, message)
			}
		})
	}
}
