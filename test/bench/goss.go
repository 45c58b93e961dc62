package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The checked files are in deepDir, below a new directory in configParent. Each directory on the way costs Keel system
// calls. Below /tmp it would cost more, because Keel caches no path through a directory that all users may write to.
const (
	configParent = "/etc"
	deepDir      = "/app/releases/current/conf.d"
)

// checkedSize is small, because Keel reads each file's content as YAML, and goss only its hash.
const checkedSize = 256

// benchGoss compares keel diff with goss validate. Both check the content of the same files,
// by their absolute paths. The start of each process is measured too, and subtracted.
func benchGoss(ctx context.Context, keel, _ string, runs int) error {
	if _, err := exec.LookPath("goss"); err != nil {
		fmt.Println("| (goss is not installed: see https://goss.rocks) | | | |")
		return nil
	}

	dir, err := os.MkdirTemp(configParent, "keel-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	configs, gossfile, err := writeChecks(dir)
	if err != nil {
		return err
	}

	diff := program(fmt.Sprintf("`keel diff`, %d files in a deep directory", fileCount), keel, "diff", "-f", configs)
	validate := program("`goss validate`, the same files", "goss", "--gossfile", gossfile, "validate")
	keelStart := program("`keel diff --help`", keel, "diff", "--help")
	gossStart := program("`goss --help`", "goss", "--help")

	if err := race(ctx, runs, diff, validate, keelStart, gossStart); err != nil {
		return err
	}

	work := float64(diff.median()-keelStart.median()) / float64(validate.median()-gossStart.median())
	fmt.Printf("| `keel diff` compared with goss | %s | ≤ 1.5× |\n", ratios(diff, validate))
	fmt.Printf("| the same, without the start of each process | %.2f× | | ≤ 1× |\n", work)

	return nil
}

// writeChecks writes the files below dir, and one file for each program that declares them.
func writeChecks(dir string) (configs, gossfile string, err error) {
	if err := os.MkdirAll(dir+deepDir, 0o755); err != nil {
		return "", "", err
	}

	var documents, checks strings.Builder
	checks.WriteString("file:\n")

	for i := range fileCount {
		path := fmt.Sprintf("%s%s/%05d.conf", dir, deepDir, i)
		data := content(i, checkedSize, setting)
		if err := os.WriteFile(path, []byte(data), 0o644); err != nil {
			return "", "", err
		}

		documents.WriteString("---\n" + fileConfig(i, path, data))
		fmt.Fprintf(&checks, "  %s:\n    exists: true\n    sha256: %x\n", path, sha256.Sum256([]byte(data)))
	}

	configs = filepath.Join(dir, "nodeconfigs.yaml")
	if err := os.WriteFile(configs, []byte(documents.String()), 0o644); err != nil {
		return "", "", err
	}

	gossfile = filepath.Join(dir, "goss.yaml")
	return configs, gossfile, os.WriteFile(gossfile, []byte(checks.String()), 0o644)
}
