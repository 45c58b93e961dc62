package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

// A pruningShape says how the pruned files are spread over NodeConfigs and directories.
type pruningShape struct {
	name string
	// perConfig is how many files each NodeConfig drops. It keeps one.
	perConfig int
	// ownDirectory gives each file a directory, which is pruned too.
	ownDirectory bool
}

// benchPrune compares the cost of pruning 450 files with that of 45. The number of NodeConfigs grows with the files.
func benchPrune(ctx context.Context, keel, dir string, runs int) error {
	var rows []string

	for _, shape := range []pruningShape{
		{name: "15 in each NodeConfig", perConfig: 15},
		{name: "each in its own NodeConfig", perConfig: 1},
		{name: "each in its own directory", perConfig: 15, ownDirectory: true},
	} {
		few := newPruning(keel, dir, shape, 45)
		many := newPruning(keel, dir, shape, 450)

		if err := race(ctx, runs, few, many); err != nil {
			return err
		}

		rows = append(rows, fmt.Sprintf("| pruning 450 files compared with 45, %s | %s | ≤ 12× |", shape.name, ratios(many, few)))
	}

	fmt.Println(strings.Join(rows, "\n"))

	return nil
}

// newPruning returns a keel apply that prunes files from a root in dir.
func newPruning(keel, dir string, shape pruningShape, files int) *contender {
	name := fmt.Sprintf("`keel apply` that prunes %d files, %s", files, shape.name)
	configs := files / shape.perConfig
	documents := dir + "/all.yaml"

	apply := program(name, keel, "apply", "--root", dir, "-f", documents).run

	declare := func(perConfig int) error {
		return os.WriteFile(documents, []byte(shape.documents(configs, perConfig)), 0o644)
	}

	prepare := func(ctx context.Context) error {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		if err := os.MkdirAll(dir+"/etc/app", 0o755); err != nil {
			return err
		}
		if err := declare(shape.perConfig + 1); err != nil {
			return err
		}
		if _, err := apply(ctx); err != nil {
			return err
		}

		return declare(1)
	}

	prune := func(ctx context.Context) (time.Duration, error) {
		busy, err := apply(ctx)
		if err != nil {
			return 0, err
		}

		left, err := os.ReadDir(dir + "/etc/app")
		if err == nil && len(left) != configs {
			err = fmt.Errorf("%s: %d files are left", name, len(left))
		}

		return busy, err
	}

	return &contender{name: name, prepare: prepare, run: prune}
}

func (s pruningShape) documents(configs, filesPerConfig int) string {
	const head = "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: part-%d}\nspec:\n  prune: true\n  resources:\n"

	var documents strings.Builder

	for config := range configs {
		fmt.Fprintf(&documents, head, config)

		for file := range filesPerConfig {
			path := fmt.Sprintf("/etc/app/%d-%d", config, file)

			if s.ownDirectory {
				fmt.Fprintf(&documents, "  - {type: directory, params: {path: %s}}\n", path)
				path += "/file"
			}

			fmt.Fprintf(&documents, "  - {type: file, params: {path: %s, content: text}}\n", path)
		}
	}

	return documents.String()
}
