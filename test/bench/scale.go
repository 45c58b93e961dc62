package main

import (
	"context"
	"fmt"
	"os"
	"strings"
)

const (
	resourcesPerConfig = 20

	// historyLength is more changes than the history keeps.
	historyLength = 205
)

// benchScale compares the cost of one resource in passes over 1,000 and 10,000, on a root whose history is full.
func benchScale(ctx context.Context, keel, dir string, runs int) error {
	var passes []*contender

	for _, resources := range []int{1000, 10_000} {
		pass, err := newRepair(ctx, keel, fmt.Sprint(dir, resources), resources)
		if err != nil {
			return err
		}

		passes = append(passes, pass)
	}

	start := program("`keel version`", keel, "version")

	if err := race(ctx, runs, append(passes, start)...); err != nil {
		return err
	}

	work := func(c *contender) float64 { return float64(c.busy[runs/2] - start.busy[runs/2]) }
	fmt.Printf("| a resource among 10,000 compared with one among 1,000 | | %.2f× | 1× |\n", work(passes[1])/work(passes[0])/10)

	return nil
}

// newRepair returns a keel apply that finds one of its files edited.
func newRepair(ctx context.Context, keel, dir string, resources int) (*contender, error) {
	if err := writeResources(dir, resources); err != nil {
		return nil, err
	}

	edit := program("an edit", keel, "apply", "--root", dir, "-f", dir+"/edited.yaml")

	for i := range historyLength {
		if err := os.WriteFile(dir+"/edited.yaml", []byte(fileConfig(0, "/edited", fmt.Sprintln(i))), 0o644); err != nil {
			return nil, err
		}

		if _, err := edit.run(ctx); err != nil {
			return nil, err
		}
	}

	name := fmt.Sprintf("`keel apply` that repairs one of %d files", resources)

	return program(name, "sh", "-c", `: >"$1/files/0"; exec "$0" apply --root "$1" -f "$1/all.yaml"`, keel, dir), nil
}

// writeResources writes files, and all.yaml that declares them.
func writeResources(dir string, count int) error {
	const head = "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: part-%d}\nspec:\n  resources:\n"

	if err := os.MkdirAll(dir+"/files", 0o755); err != nil {
		return err
	}

	var documents strings.Builder

	for i := range count {
		if i%resourcesPerConfig == 0 {
			fmt.Fprintf(&documents, head, i)
		}

		fmt.Fprintf(&documents, "  - {type: file, params: {path: /files/%d, content: text}}\n", i)

		if err := os.WriteFile(fmt.Sprint(dir, "/files/", i), []byte("text"), 0o644); err != nil {
			return err
		}
	}

	return os.WriteFile(dir+"/all.yaml", []byte(documents.String()), 0o644)
}
