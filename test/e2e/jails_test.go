package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
)

// jailHost is a simulated host and the built binary.
type jailHost struct {
	testing.TB
	bin, dir string
	agent    *exec.Cmd
}

// newJailHost returns a host with the documents of some jails in the directory jails.
func newJailHost(t testing.TB, jails int) *jailHost {
	t.Helper()
	dir, err := os.MkdirTemp("", "keel") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	h := &jailHost{TB: t, bin: filepath.Join(keel(t), "keel"), dir: dir}
	t.Cleanup(func() {
		if h.agent != nil {
			_ = h.agent.Process.Kill()
		}
		_ = os.RemoveAll(dir)
	})
	example, err := os.ReadFile("../../docs/examples/jails/web.yaml")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"keel.yaml": ""}
	for i := range jails {
		files[fmt.Sprintf("jails/j%d.yaml", i)] = strings.NewReplacer(
			"name: web", fmt.Sprintf("name: j%d", i), "10.0.131.20/24", fmt.Sprintf("10.0.%d.%d/16", i/250, i%250+2),
		).Replace(string(example))
	}
	if err := os.Mkdir(dir+"/jails", 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return h
}

// start starts an agent and waits until it responds.
func (h *jailHost) start() {
	h.Helper()
	h.agent = h.command("jail-agent", "--driver", "memory", "--state-dir", "state", "--node-id", "test", "--metrics-addr", "0", "--health-addr", "0")
	var log strings.Builder
	h.agent.Stderr = &log
	if err := h.agent.Start(); err != nil {
		h.Fatal(err)
	}
	h.until("the agent responds", func() bool {
		_, code := h.keel("get")
		return code == 0
	})
}

// kill kills the agent with SIGKILL.
func (h *jailHost) kill() {
	h.Helper()
	if err := h.agent.Process.Kill(); err != nil {
		h.Fatal(err)
	}
	_ = h.agent.Wait() // it was killed
}

func (h *jailHost) command(args ...string) *exec.Cmd {
	cmd := exec.Command(h.bin, args...)
	cmd.Dir = h.dir
	cmd.Env = append(os.Environ(), "KEEL_SOCKET=run/agent.sock", "KEEL_CONFIG="+filepath.Join(h.dir, "keel.yaml"))
	return cmd
}

// keel runs a command and returns its output and exit code.
func (h *jailHost) keel(args ...string) (string, int) {
	h.Helper()
	out, err := h.command(args...).CombinedOutput()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		h.Fatal(err)
	} else if err != nil {
		return string(out), exit.ExitCode()
	}
	return string(out), 0
}

func (h *jailHost) ends(code int, args ...string) string {
	h.Helper()
	out, got := h.keel(args...)
	if got != code {
		h.Errorf("keel %s: exit %d, want %d\n%s", strings.Join(args, " "), got, code, out)
	}
	return out
}

// until polls much faster than await.Until, to catch an operation in its middle.
func (h *jailHost) until(what string, f func() bool) {
	h.Helper()
	late, poll := time.NewTimer(await.Timeout()), time.NewTicker(5*time.Millisecond)
	defer late.Stop()
	defer poll.Stop()
	for !f() {
		select {
		case <-late.C:
			h.Fatalf("timed out waiting until %s", what)
		case <-poll.C:
		}
	}
}

func (h *jailHost) has(file string) bool {
	_, err := os.Lstat(filepath.Join(h.dir, file))
	return err == nil
}

// TestJails_agentKilled: agents are killed while they create and delete jails. Nothing is
// lost, and no command starts twice.
func TestJails_agentKilled(t *testing.T) {
	const jails = 9
	h := newJailHost(t, jails)
	h.ends(32, "get")
	h.start()
	h.ends(0, "jail-agent", "memory", "image", "base/15.0-web", "--state-dir", "state")
	h.ends(14, "diff", "-f", "jails")

	// Each agent is killed somewhere in the work on another jail.
	interrupted := func(args []string, reached func(i int) bool) {
		t.Helper()
		for i := 0; i < jails; i += 3 {
			cmd := h.command(args...)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			h.until("in the middle", func() bool { return reached(i) })
			h.kill()
			_ = cmd.Wait() // it may have been done
			h.start()
		}
	}
	record := func(i int) string { return fmt.Sprintf("state/j%d.jail.json", i) }
	interrupted([]string{"apply", "-f", "jails"}, func(i int) bool { return h.has(record(i)) })
	h.ends(0, "apply", "-f", "jails", "--wait")
	h.ends(0, "diff", "-f", "jails")
	if out := h.ends(0, "get"); strings.Count(out, " Running ") != jails {
		t.Errorf("not all run:\n%s", out)
	}
	var host struct {
		Jails map[string]struct{ Starts int }
	}
	text, err := os.ReadFile(h.dir + "/state/memory.json")
	if err == nil {
		err = json.Unmarshal(text, &host)
	}
	if err != nil || len(host.Jails) != jails {
		t.Errorf("the host has %v, %v", host, err)
	}
	for name, jail := range host.Jails {
		if jail.Starts != 1 {
			t.Errorf("%s was started %d times", name, jail.Starts)
		}
	}
	h.ends(3, "exec", "j0", "--", "/exit", "3")

	interrupted([]string{"delete", "-f", "jails"}, func(i int) bool { return !h.has(record(i)) })
	h.ends(30, "delete", "-f", "jails", "--wait") // j0 is gone already
	if out := h.ends(0, "get"); strings.Count(out, "\n") != 1 {
		t.Errorf("not all are deleted:\n%s", out)
	}
	if out := h.ends(0, "get", "volumes"); strings.Count(out, "-data ") != jails {
		t.Errorf("a volume is lost:\n%s", out)
	}
	h.kill()
}

// BenchmarkJailAgent_memory measures the memory of an agent that was restarted with 1,000
// jails, after a few passes. It includes the simulated host.
func BenchmarkJailAgent_memory(b *testing.B) {
	const jails = 1000
	h := newJailHost(b, jails)
	h.start()
	h.ends(0, "jail-agent", "memory", "image", "base/15.0-web", "--state-dir", "state")
	h.ends(0, "apply", "-f", "jails")
	for b.Loop() {
		h.kill()
		h.start()
		<-time.After(30 * time.Second)
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", h.agent.Process.Pid))
		if err != nil {
			b.Fatal(err)
		}
		for line := range strings.Lines(string(status)) {
			var kilobytes float64
			for _, name := range []string{"VmRSS", "RssAnon"} {
				if n, _ := fmt.Sscanf(line, name+": %f kB", &kilobytes); n == 1 {
					b.ReportMetric(kilobytes/1024, name+"-MiB")
				}
			}
		}
		if out := h.ends(0, "get"); strings.Count(out, " Running ") != jails {
			b.Errorf("not all run:\n%s", out)
		}
	}
}
