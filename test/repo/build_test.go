package repo

import (
	"bytes"
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// build runs the Makefile's build command in a checkout, with another version, and
// returns the path of the binary.
func build(t *testing.T, checkout, version string) string {
	t.Helper()
	show := exec.Command("make", "-s", "-n", "build", "VERSION="+version, "COMMIT=c0ffee")
	show.Dir = top
	line, err := show.Output()
	if err != nil {
		t.Fatalf("make -n build: %v", err)
	}
	out := filepath.Join(t.TempDir(), "keel")
	cmd := exec.Command("sh", "-ec", strings.Replace(string(line), "-o bin/keel", "-o '"+out+"'", 1))
	cmd.Dir = checkout
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // the tests themselves may run with cgo
	if msg, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", line, err, msg)
	}
	return out
}

func TestBuild_isStaticStampedAndReproducible(t *testing.T) {
	parts.Need(t, "CI=true")

	const version = "v1.2.3-4-gabc"
	binary := build(t, top, version)
	f, err := elf.Open(binary)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC {
			t.Errorf("the binary has a %v segment", p.Type)
		}
	}

	out, err := exec.Command(binary, "version").CombinedOutput()
	if err != nil {
		t.Fatalf("keel version: %v\n%s", err, out)
	}
	if !strings.Contains(string(out), version) {
		t.Errorf("keel version prints %q", out)
	}

	here, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	elsewhere, err := os.ReadFile(build(t, copyTree(t), version))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(here, elsewhere) {
		t.Error("two checkouts of the same sources give different binaries")
	}
}
