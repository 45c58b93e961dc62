package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

// prunedPerConfig is how many files each NodeConfig drops. It keeps one.
const prunedPerConfig = 15

// benchPrune compares the cost of pruning 360 files with that of 45. The number of NodeConfigs grows with the files.
func benchPrune(ctx context.Context, keel, dir string, runs int) error {
	few := newPruning(keel, dir, 45)
	many := newPruning(keel, dir, 360)

	if err := race(ctx, runs, few, many); err != nil {
		return err
	}

	fmt.Printf("| pruning 360 files compared with 45 | %s | ≤ 10× |\n", ratios(many, few))

	return nil
}

// newPruning returns a keel apply that prunes files from a root in dir.
func newPruning(keel, dir string, files int) *contender {
	name := fmt.Sprintf("`keel apply` that prunes %d files", files)
	documents := dir + "/all.yaml"

	apply := program(name, keel, "apply", "--root", dir, "-f", documents).run

	declare := func(perConfig int) error {
		return os.WriteFile(documents, []byte(pruningConfigs(files/prunedPerConfig, perConfig)), 0o644)
	}

	prepare := func(ctx context.Context) error {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		if err := os.MkdirAll(dir+"/etc/app", 0o755); err != nil {
			return err
		}
		if err := declare(prunedPerConfig + 1); err != nil {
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
		if err == nil && len(left) != files/prunedPerConfig {
			err = fmt.Errorf("%s: %d files are left", name, len(left))
		}

		return busy, err
	}

	return &contender{name: name, prepare: prepare, run: prune}
}

func pruningConfigs(configs, filesPerConfig int) string {
	const head = "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: part-%d}\nspec:\n  prune: true\n  resources:\n"

	var documents strings.Builder

	for config := range configs {
		fmt.Fprintf(&documents, head, config)

		for file := range filesPerConfig {
			fmt.Fprintf(&documents, "  - {type: file, params: {path: /etc/app/%d-%d, content: text}}\n", config, file)
		}
	}

	return documents.String()
}
