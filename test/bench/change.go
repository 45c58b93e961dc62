package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// benchChange measures a keel apply that changes every file, and one that changes none. If KEEL_BASELINE names
// another build of Keel, that is the peer.
func benchChange(ctx context.Context, keel, dir string, runs int) error {
	versions := []string{filepath.Join(dir, "a"), filepath.Join(dir, "b")}

	for i, line := range []lines{setting, text} {
		if err := writeConfigs(versions[i], fileCount, fileSize, line); err != nil {
			return err
		}
	}

	all := applies("`keel apply`", keel, versions[0], versions)

	baseline := os.Getenv("KEEL_BASELINE")
	if baseline != "" {
		all = append(all, applies("the baseline", baseline, versions[1], versions)...)
	}

	if err := race(ctx, runs, all...); err != nil || baseline == "" {
		return err
	}

	for i, aim := range []string{"≤ 0.6×", "≤ 1×"} {
		fmt.Printf("| %s, compared with the baseline | %s | %s |\n", all[i].name, ratios(all[i], all[i+2]), aim)
	}

	return nil
}

// applies returns a contender that applies the next version to the root in dir, and one that applies it again.
func applies(name, keel, dir string, versions []string) []*contender {
	turn := 0

	again := func(ctx context.Context) (time.Duration, error) {
		documents := filepath.Join(versions[turn%len(versions)], "nodeconfigs")
		return program(name, keel, "apply", "-f", documents, "--root", filepath.Join(dir, "root")).run(ctx)
	}

	next := func(ctx context.Context) (time.Duration, error) {
		turn++
		return again(ctx)
	}

	return []*contender{
		{name: fmt.Sprintf("%s changes %d files", name, fileCount), run: next},
		{name: name + " changes none", run: again},
	}
}
