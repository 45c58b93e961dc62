package machine

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// KeelImage unpacks KeelArchive and returns its root, with Keel at /usr/bin/keel.
func KeelImage(t testing.TB) string {
	t.Helper()
	parts.Need(t, "root")

	root, err := keelRoot()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	extract := exec.Command("tar", "-xpC", dir)
	extract.Stdin = bytes.NewReader(root)

	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}

	return dir
}

// keelRoot returns the image's file system as a tar archive.
var keelRoot = sync.OnceValues(func() ([]byte, error) {
	archive, err := keelImage()
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "keel-root")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	_, err = Unpack(bytes.NewReader(archive), runtime.GOARCH, dir)
	if err := errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		return nil, err
	}

	return exec.Command("tar", "-cC", dir, ".").Output()
})

// KeelArchive returns the OCI archive that `make image` builds. It is $KEEL_TEST_IMAGE,
// which make test sets, or else built once for each process.
func KeelArchive(t testing.TB) []byte {
	t.Helper()

	archive, err := keelImage()
	if err != nil {
		t.Fatal(err)
	}

	return archive
}

var keelImage = sync.OnceValues(func() ([]byte, error) {
	if prebuilt := os.Getenv("KEEL_TEST_IMAGE"); prebuilt != "" {
		return os.ReadFile(prebuilt)
	}

	work, err := exec.Command("go", "env", "GOWORK").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOWORK: %w", err)
	}

	dir, err := os.MkdirTemp("", "keel-image")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	file := filepath.Join(dir, "image.tar")
	checkout := filepath.Dir(strings.TrimSpace(string(work)))

	cmd := exec.Command("make", "-C", checkout, "image", "IMAGE_FILE="+file, "IMAGE_ARCH="+runtime.GOARCH)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // the tests themselves may run with cgo
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("make image: %w\n%s", err, out)
	}

	return os.ReadFile(file)
})
