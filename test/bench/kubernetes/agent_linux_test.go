package kubernetes

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/machine"
)

func base64of(data []byte) string { return base64.StdEncoding.EncodeToString(data) }

// An agent is the built binary, which manages a directory as the root of a host.
type agent struct {
	process *machine.Process
	root    string
	metrics string // URL
}

// startAgent creates a Node, starts its agent and waits until it is ready. The agent stops
// with b.
func startAgent(b *testing.B, s *kubetest.Server, name string, args ...string) *agent {
	b.Helper()
	keel, err := filepath.Abs("../../../bin/keel")
	if err != nil {
		b.Fatal(err)
	}
	if _, err := os.Stat(keel); err != nil {
		b.Fatalf("%v: make build first", err)
	}
	node(b, s, name)
	dir := b.TempDir()
	root := filepath.Join(dir, "root")
	if err := os.MkdirAll(filepath.Join(root, "etc"), 0o755); err != nil {
		b.Fatal(err)
	}
	a := startBinary(b, dir, exec.Command(keel, append([]string{"node-agent", "--source=kubernetes", "--node-name", name, "--host-root", root,
		"--kubeconfig", kubeconfig(b, s, dir, name), "--metrics-addr", "127.0.0.1:0", "--health-addr", "0"}, args...)...))
	a.root = root
	until(b, "the agent is ready", soon, time.Minute, func() bool { return a.metric(b, "keel_facts_collected_timestamp_seconds") > 0 })
	return a
}

// startBinary starts the built binary and waits until it serves metrics. It stops with b.
func startBinary(b *testing.B, dir string, cmd *exec.Cmd) *agent {
	b.Helper()
	a := new(agent)
	logName := filepath.Join(dir, "log")
	log, err := os.Create(logName)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	cmd.Stdout, cmd.Stderr = log, log
	if a.process, err = machine.Start(cmd); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = a.process.Signal(syscall.SIGTERM)
		err := a.process.Wait()
		if err != nil {
			b.Errorf("the program: %v", err)
		}
		if b.Failed() {
			text, _ := os.ReadFile(logName)
			b.Logf("%.5000s", text)
		}
	})
	until(b, "the program serves its metrics", soon, time.Minute, func() bool {
		text, err := os.ReadFile(logName)
		if err != nil {
			b.Fatal(err)
		}
		_, rest, ok := strings.Cut(string(text), "addr=127.0.0.1:")
		port, _, whole := strings.Cut(rest, "\n")
		a.metrics = "http://127.0.0.1:" + strings.TrimSpace(port) + "/metrics"
		return ok && whole
	})
	return a
}

// metric returns the sum of all series with a name.
func (a *agent) metric(b *testing.B, name string) float64 {
	b.Helper()
	req, err := http.NewRequestWithContext(b.Context(), http.MethodGet, a.metrics, nil)
	if err != nil {
		b.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	sum, err := sumOf(resp.Body, name)
	if err != nil {
		b.Fatal(err)
	}
	return sum
}

// sumOf adds up all series with a name in a text of metrics.
func sumOf(text io.Reader, name string) (sum float64, err error) {
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		rest, ok := strings.CutPrefix(lines.Text(), name)
		if !ok || rest == "" || rest[0] != ' ' && rest[0] != '{' {
			continue
		}
		v, err := strconv.ParseFloat(rest[strings.LastIndexByte(rest, ' ')+1:], 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum += v
	}
	return sum, lines.Err()
}

// memory returns the agent's own memory (RssAnon), and all that it shares with no other
// process, in bytes. The difference is pages of the binary, which the kernel can drop.
func (a *agent) memory(b *testing.B) (anonymous, private int64) {
	b.Helper()
	return a.kib(b, "status", "RssAnon:") << 10, a.kib(b, "smaps_rollup", "Private_") << 10
}

// kib adds up the lines with a prefix in a file of the agent's directory in /proc.
func (a *agent) kib(b *testing.B, file, prefix string) (sum int64) {
	b.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", a.process.PID, file))
	if err != nil {
		b.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		fields := strings.Fields(line)
		if len(fields) != 3 || !strings.HasPrefix(fields[0], prefix) {
			continue
		}
		n, err := strconv.ParseInt(fields[1], 10, 64)
		if err != nil {
			b.Fatal(err)
		}
		sum += n
	}
	return sum
}
