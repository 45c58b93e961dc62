package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

const (
	fileCount = 500
	fileSize  = 4 << 10
)

// benchFiles compares a keel apply without changes with reading and hashing the same
// files, and with other programs if they are installed.
func benchFiles(ctx context.Context, keel, dir string, runs int) error {
	short, err := benchApply(ctx, keel, filepath.Join(dir, "settings"), "short settings", setting)
	if err != nil {
		return err
	}

	dir = filepath.Join(dir, "text")
	long, err := benchApply(ctx, keel, dir, "lines of 76 columns", text)
	if err != nil {
		return err
	}

	pass, err := newPass(ctx, dir)
	if err != nil {
		return err
	}

	root := filepath.Join(dir, "root")
	sum := []string{"sha256sum"}
	for i := range fileCount {
		sum = append(sum, root+benchPath(i))
	}

	hash := program(fmt.Sprintf("`sha256sum` of the %d files", fileCount), sum...)

	others, err := peers(dir, root)
	if err != nil {
		return err
	}

	if err := race(ctx, runs, append([]*contender{short, long, pass, hash}, others...)...); err != nil {
		return err
	}

	fmt.Printf("| the pass compared with `sha256sum` | | %.2f× | ≤ 2× |\n",
		float64(pass.busy[runs/2])/float64(hash.busy[runs/2]))
	return nil
}

// benchApply returns a keel apply with nothing to change: it ran once before.
func benchApply(ctx context.Context, keel, dir, name string, line lines) (*contender, error) {
	if err := writeConfigs(dir, fileCount, fileSize, line); err != nil {
		return nil, err
	}

	apply := program(fmt.Sprintf("no-op `keel apply`, %d files of %d KiB, %s, the whole process",
		fileCount, fileSize>>10, name),
		keel, "apply", "-f", filepath.Join(dir, "nodeconfigs"), "--root", filepath.Join(dir, "root"))

	_, err := apply.run(ctx)
	return apply, err
}

// writeConfigs writes n NodeConfigs for files of size bytes to dir/nodeconfigs, and
// creates an empty dir/root.
func writeConfigs(dir string, n, size int, line lines) error {
	if err := os.MkdirAll(filepath.Join(dir, "root"), 0o755); err != nil {
		return err
	}

	configs := filepath.Join(dir, "nodeconfigs")
	if err := os.MkdirAll(configs, 0o755); err != nil {
		return err
	}

	for i := range n {
		doc := fileConfig(i, benchPath(i), content(i, size, line))
		err := os.WriteFile(filepath.Join(configs, fmt.Sprintf("%05d.yaml", i)), []byte(doc), 0o644)
		if err != nil {
			return err
		}
	}

	return nil
}

// fileConfig returns the NodeConfig for the i-th file.
func fileConfig(i int, path, content string) string {
	const format = `apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: bench-%05d
spec:
  type: file
  params:
    path: %s
    content: |
%s`

	return fmt.Sprintf(format, i, path, indent(content))
}

func benchPath(i int) string { return fmt.Sprintf("/etc/bench/%05d.conf", i) }

// content returns size bytes of text. It is the same for equal i.
func content(i, size int, line lines) string {
	r := rand.New(rand.NewPCG(uint64(i), 1))
	var b strings.Builder
	for b.Len() < size {
		b.WriteString(line(r))
	}

	return b.String()[:size-1] + "\n"
}

// lines returns one random line of a file.
type lines func(r *rand.Rand) string

func setting(r *rand.Rand) string {
	return fmt.Sprintf("setting_%06d = %016x%016x\n", r.IntN(1e6), r.Uint64(), r.Uint64())
}

// text returns a line of 76 columns, like comments.
func text(r *rand.Rand) string {
	line := "#"
	for len(line) < 76 {
		line += " " + "configuration"[:2+r.IntN(12)]
	}

	return line[:76] + "\n"
}

func indent(text string) string {
	return "      " + strings.ReplaceAll(strings.TrimSuffix(text, "\n"), "\n", "\n      ") + "\n"
}
