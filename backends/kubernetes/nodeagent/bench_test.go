package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/nodetest"
	"github.com/tlspu/keel/test/support/recorded"
)

// manyFiles is the number of files, each with one NodeConfig.
const manyFiles = 10_000

// many creates a directory of NodeConfigs of about 500 bytes, and a host that
// matches them.
func many(b *testing.B) (plugin.Env, settings) {
	dir := b.TempDir()
	s := *Command().Settings().(*settings)
	s.Source = sourceDir
	s.ConfigDir, s.StateDir = filepath.Join(dir, "configs"), filepath.Join(dir, "state")
	root := filepath.Join(dir, "root")
	for _, dir := range []string{s.ConfigDir, filepath.Join(root, "etc")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			b.Fatal(err)
		}
	}
	value := strings.Repeat("0123456789", 35)
	old := time.Now().Add(-time.Hour)
	for i := range manyFiles {
		name := fmt.Sprintf("n%05d", i)
		path := filepath.Join(s.ConfigDir, name+".yaml")
		for _, f := range []struct{ path, content string }{
			{path, nodetest.Doc(name, "x"+value)}, {filepath.Join(root, "etc", name), "x" + value},
		} {
			if err := os.WriteFile(f.path, []byte(f.content), 0o644); err != nil {
				b.Fatal(err)
			}
		}
		if err := os.Chtimes(path, old, old); err != nil {
			b.Fatal(err)
		}
	}
	return plugin.Env{
		Root: root, Run: &recorded.Runner{}, Handlers: nodetest.Handlers(nodetest.NewSetting()),
		Now: time.Now, Out: io.Discard, Log: slog.New(slog.DiscardHandler),
	}, s
}

// BenchmarkAgent_firstPass reads 10,000 files and observes as many unchanged settings.
// It reports the memory that stays in use.
func BenchmarkAgent_firstPass(b *testing.B) {
	env, s := many(b)
	s.DryRun = true // without writing statuses, whose sync would dominate
	before := heap()
	for b.Loop() {
		a, err := newAgent(b.Context(), env, s)
		if err != nil {
			b.Fatal(err)
		}
		a.prepare(b.Context()).Pass(b.Context())
		b.ReportMetric(float64(heap()-before)/manyFiles, "B/NodeConfig")
		_ = a.close(b.Context())
	}
}

// atRest returns the directory of an agent that has run 10,000 NodeConfigs, and a
// function for the next pass.
func atRest(b *testing.B) (dir string, pass func()) {
	env, s := many(b)
	s.DryRun = true
	a, err := newAgent(b.Context(), env, s)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = a.close(context.WithoutCancel(b.Context())) })
	loop := a.prepare(b.Context())
	loop.Pass(b.Context())
	return s.ConfigDir, func() { loop.Pass(b.Context()) }
}

// BenchmarkAgent_idlePass is a pass over 10,000 files with nothing due.
func BenchmarkAgent_idlePass(b *testing.B) {
	_, pass := atRest(b)
	for b.Loop() {
		pass()
	}
}

// BenchmarkAgent_edit is a pass after an edit of one of 10,000 files.
func BenchmarkAgent_edit(b *testing.B) {
	dir, pass := atRest(b)
	path, old := filepath.Join(dir, "n00007.yaml"), time.Now().Add(-time.Hour)
	for i := 0; b.Loop(); i++ {
		if err := errors.Join(os.WriteFile(path, []byte(nodetest.Doc("n00007", fmt.Sprint("x", i))), 0o644), os.Chtimes(path, old, old)); err != nil {
			b.Fatal(err)
		}
		pass()
	}
}

// heap returns the memory in use.
func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse)
}
