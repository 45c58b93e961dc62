package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// fakeRelease writes release files whose "binaries" print their own platform, and an earlier installation.
const fakeRelease = `mkdir bin path
echo earlier >bin/keel
for platform in linux-amd64 linux-arm64 freebsd-amd64 freebsd-arm64; do
	printf '#!/bin/sh\necho keel for %s\n' $platform >keel-$platform
done
sha256sum keel-* >SHA256SUMS
printf '#!/bin/sh\necho "$UNAME"\n' >path/uname
chmod +x path/uname
`

// TestDist runs the script with the real release files and package managers.
func TestInstallScript(t *testing.T) {
	parts.Need(t, "sha256sum")

	script, err := os.ReadFile(repoRoot + "tools/release/install.sh")
	if err != nil {
		t.Fatal(err)
	}

	tests := []struct {
		name    string
		uname   string
		damage  string
		want    string
		wantErr bool
	}{
		{name: "Linux", uname: "Linux x86_64", want: "Installed keel for linux-amd64 as bin/keel.\nTo remove it, run as root: rm bin/keel"},
		{name: "Linux on ARM", uname: "Linux aarch64", want: "for linux-arm64"},
		{name: "FreeBSD", uname: "FreeBSD amd64", want: "for freebsd-amd64"},
		{name: "FreeBSD on ARM", uname: "FreeBSD arm64", want: "for freebsd-arm64"},
		{name: "macOS", uname: "Darwin arm64", want: "no release for Darwin arm64", wantErr: true},
		{name: "a changed file", uname: "Linux x86_64", damage: "echo >>keel-linux-amd64", want: "does not match", wantErr: true},
		{name: "an unlisted file", uname: "Linux x86_64", damage: "echo >SHA256SUMS", want: "does not match", wantErr: true},
		{name: "no checksums", uname: "Linux x86_64", damage: "rm SHA256SUMS", want: "could not get ./SHA256SUMS", wantErr: true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			run(t, dir, "sh", "-ec", fakeRelease+tt.damage)

			cmd := exec.CommandContext(t.Context(), "sh", "-s", "--", "--from", ".", "--bin-dir", "bin")
			cmd.Dir = dir
			cmd.Stdin = strings.NewReader(string(script))
			cmd.Env = append(os.Environ(), "UNAME="+tt.uname, "PATH="+filepath.Join(dir, "path")+":"+os.Getenv("PATH"))

			out, err := cmd.CombinedOutput()
			expectMatch(t, string(out), tt.want)

			isUntouched := run(t, dir, "cat", "bin/keel") == "earlier\n"
			if (err != nil) != tt.wantErr || isUntouched != tt.wantErr {
				t.Errorf("error: %v; the earlier installation is untouched: %t", err, isUntouched)
			}
		})
	}
}
