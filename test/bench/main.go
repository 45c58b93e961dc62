// Command bench compares the built bin/keel with other programs on this host. Runs
// of the programs alternate, so that the ratios are meaningful. It prints a table for
// docs/develop/performance.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

func main() {
	runs := flag.Int("n", 11, "runs of each program, interleaved")
	configs := flag.Int("configs", 10_000, "NodeConfig files for the agent benchmark; 0 skips it")
	only := flag.String("only", "", "run only these, such as goss,scale")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	if err := bench(ctx, *runs, *configs, *only); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func bench(ctx context.Context, runs, configs int, only string) error {
	keel, err := filepath.Abs("bin/keel")
	if err != nil {
		return err
	}

	info, err := os.Stat(keel)
	if err != nil {
		return fmt.Errorf("%w: make build first", err)
	}

	dir, err := os.MkdirTemp("", "keel-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	fmt.Printf("%d cores, %s, %s/%s, median of %d runs (least, most)\n\n",
		runtime.NumCPU(), runtime.Version(), runtime.GOOS, runtime.GOARCH, runs)
	fmt.Printf("| what | time | CPU time | aim |\n|---|---|---|---|\n")

	for _, one := range []struct {
		name string
		run  func(ctx context.Context, keel, dir string, runs int) error
	}{
		{"change", benchChange},
		{"files", benchFiles},
		{"goss", benchGoss},
		{"prune", benchPrune},
		{"scale", benchScale},
		{"start", benchStart},
	} {
		if only == "" || strings.Contains(only, one.name) {
			progress("%s", one.name)
			err = errors.Join(err, one.run(ctx, keel, filepath.Join(dir, one.name), runs))
		}
	}

	if err := errors.Join(err, benchInit(ctx, keel)); err != nil {
		return err
	}

	fmt.Printf("| the binary | %.1f MB | | |\n", float64(info.Size())/1e6)

	if configs == 0 || only != "" {
		return nil
	}

	return benchAgent(ctx, keel, filepath.Join(dir, "agent"), configs)
}

// progress prints on standard error what is being measured.
func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "bench: "+format+"\n", args...)
}

// A contender is a program, or a part of one, that runs repeatedly.
type contender struct {
	name string
	// prepare is called before each run, and is not measured. It may be nil.
	prepare func(ctx context.Context) error
	// run does the work once and returns the CPU time.
	run  func(ctx context.Context) (time.Duration, error)
	took []time.Duration
	busy []time.Duration
}

// program returns a contender for a program. It must succeed; its output is ignored.
func program(name string, argv ...string) *contender {
	return &contender{
		name: name,
		run: func(ctx context.Context) (time.Duration, error) {
			cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
			out, err := cmd.CombinedOutput()
			if err != nil {
				return 0, fmt.Errorf("%s: %w: %.500s", name, err, out)
			}

			return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
		},
	}
}

// race runs the contenders alternately, once to warm the caches and then n times, and
// prints a row for each.
func race(ctx context.Context, n int, contenders ...*contender) error {
	for i := -1; i < n; i++ {
		for _, c := range contenders {
			if c.prepare != nil {
				if err := c.prepare(ctx); err != nil {
					return err
				}
			}

			start := time.Now()

			busy, err := c.run(ctx)
			if err != nil {
				return err
			}

			if i >= 0 {
				c.took = append(c.took, time.Since(start))
				c.busy = append(c.busy, busy)
			}
		}
	}

	for _, c := range contenders {
		slices.Sort(c.took)
		slices.Sort(c.busy)
		fmt.Printf("| %s | %s (%s, %s) | %s | |\n", c.name,
			ms(c.median()), ms(c.took[0]), ms(c.took[n-1]), ms(c.busy[n/2]))
	}

	return nil
}

func (c *contender) median() time.Duration { return c.took[len(c.took)/2] }

// ratios returns two cells of the table: the median time and the median CPU time of c, divided by those of peer.
func ratios(c, peer *contender) string {
	middle := len(c.busy) / 2

	return fmt.Sprintf("%.2f× | %.2f×", float64(c.median())/float64(peer.median()), float64(c.busy[middle])/float64(peer.busy[middle]))
}

func ms(d time.Duration) string {
	return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1e3)
}
