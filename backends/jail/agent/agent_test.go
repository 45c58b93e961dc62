package agent

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
)

// A testHost is a simulated host in a directory.
type testHost struct {
	testing.TB
	settings settings
	log      io.Writer
}

// newTestHost returns a host with the image base/x.
func newTestHost(t testing.TB) *testHost {
	t.Helper()
	dir, err := os.MkdirTemp("", "keel") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := testHostIn(t, dir)
	s.must(os.Mkdir(s.settings.StateDir, 0o700))
	s.must(inject(s.settings.stateSettings, "image", "base/x"))
	return s
}

// testHostIn returns the host in a directory.
func testHostIn(t testing.TB, dir string) *testHost {
	return &testHost{TB: t, log: io.Discard, settings: settings{
		Subnet: "10.77.0.0/22", MaxImageSize: "1G", RegistryTimeout: time.Minute,
		stateSettings: stateSettings{StateDir: filepath.Join(dir, "state"), Pool: "tank"}, Driver: "memory", Socket: filepath.Join(dir, "run", "agent.sock"),
		NodeID: "test", MaxConnections: 64, MetricsAddr: "0", HealthAddr: "0",
		KeepSnapshots:   1,
		ingressSettings: defaultIngress(),
		BackupPause:     time.Second,
	}}
}

func (h *testHost) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *testHost) env() plugin.Env {
	return plugin.Env{Now: time.Now, Log: slog.New(slog.NewTextHandler(h.log, nil))}
}

// start starts an agent and returns a function that stops it.
func (h *testHost) start() (stop func()) {
	h.Helper()
	ctx, cancel := context.WithCancel(h.Context())
	a, err := open(ctx, h.env(), h.settings)
	h.must(err)
	ended := make(chan error, 1)
	go func() { ended <- a.run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			h.Errorf("the agent ended with %v", err)
		}
	})
	h.Cleanup(stop)
	return stop
}

func TestNodeAPI(t *testing.T) {
	contract.NodeAPI(t, contract.JailAgent{
		Kinds:    cli.Kinds(),
		Commands: cli.Commands(),
		Start: func(t *testing.T) string {
			h := newTestHost(t)
			h.start()
			return h.settings.Socket
		},
		Sleep: []string{"/bin/sleep", "1d"},
		Talk:  []string{"/exit", "3"},
	})
}

// fails checks the error of a second agent, or of one with other settings.
func (h *testHost) fails(change func(*settings), want string) {
	h.Helper()
	other := h.settings
	change(&other)
	a, err := open(h.Context(), h.env(), other)
	if err == nil {
		a.release()
		h.Errorf("started, want %s", want)
	} else if !strings.Contains(err.Error(), want) {
		h.Errorf("got %v, want %s", err, want)
	}
}

func TestOpen_refuses(t *testing.T) {
	h := newTestHost(t)
	dir := filepath.Dir(h.settings.StateDir)
	h.start()
	elsewhere := func(c *settings) { c.StateDir = filepath.Join(dir, "other") }
	h.fails(func(*settings) {}, "state-dir: "+h.settings.StateDir+": another agent uses this directory")
	h.fails(elsewhere, "agent.sock: another agent is listening on this socket: stop that agent, or specify another path")
	h.must(os.WriteFile(dir+"/run/file", nil, 0o600))
	h.must(os.Mkdir(dir+"/shared", 0o755))
	h.must(os.Chmod(dir+"/shared", 0o755)) // whatever the umask is
	for _, tt := range []struct {
		change func(*settings)
		want   string
	}{
		{func(c *settings) { c.Socket = dir + "/run/file" }, "run/file: the existing file is not a socket: remove the file"},
		{func(c *settings) { c.Socket = dir + "/shared/agent.sock" }, "other users can enter " + dir + "/shared"},
		{func(c *settings) { c.Socket = "/" + strings.Repeat("x", maxSocket) }, "specify a path of at most 103 characters"},
		{func(c *settings) { c.StateDir = dir + "/run/file" }, "is a regular file"},
		{func(c *settings) { c.StateDir = "" }, "state-dir: specify a directory"},
		{func(c *settings) { c.Driver = "docker" }, `unknown jail driver "docker": use freebsd, linux or memory`},
		{func(c *settings) { c.MetricsAddr = "x" }, `metrics-addr "x": invalid address`},
	} {
		h.fails(func(c *settings) {
			elsewhere(c)
			tt.change(c)
		}, tt.want)
	}
	if runtime.GOOS != "freebsd" {
		h.fails(func(c *settings) { elsewhere(c); c.Driver = "freebsd" }, "driver freebsd does not work on this system")
	}
	for path, want := range map[string]os.FileMode{h.settings.Socket: 0o600, filepath.Dir(h.settings.Socket): 0o700, h.settings.StateDir: 0o700} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v, want %v", path, info.Mode(), err, want)
		}
	}
}

// The host ID is stable, because the MAC addresses of jails derive from it.
func TestHostID(t *testing.T) {
	root := t.TempDir()
	is := func(want string) {
		t.Helper()
		if id, err := hostID(root); id != want || (err != nil) != (want == "") {
			t.Errorf("got %q, %v, want %q", id, err, want)
		}
	}
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(root+"/etc/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	name, err := os.Hostname()
	if err == nil {
		err = os.Mkdir(root+"/etc", 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	is(name)
	write("machine-id", "7c1f\n")
	is("7c1f")
	write("hostid", "\n")
	is("7c1f")
	write("hostid", "2b31-4a\n")
	is("2b31-4a")
	if err := errors.Join(os.Remove(root+"/etc/hostid"), os.Mkdir(root+"/etc/hostid", 0o700)); err != nil {
		t.Fatal(err)
	}
	is("")
}

// The error names the address, without any secondary errors.
func TestRun_cannotServe(t *testing.T) {
	h := newTestHost(t)
	a, err := open(t.Context(), h.env(), h.settings)
	h.must(err)
	h.must(a.socket.Close())
	if err := a.run(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "socket: ") {
		t.Errorf("got %v", err)
	}
}

// TestListen_stale: the socket of an agent that was killed is replaced.
func TestListen_stale(t *testing.T) {
	h := newTestHost(t)
	h.must(os.Mkdir(filepath.Dir(h.settings.Socket), 0o700))
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: h.settings.Socket})
	h.must(err)
	l.SetUnlinkOnClose(false)
	h.must(l.Close())
	h.start()
}

// TestTrusted: another user gets no response, whatever the permissions of the socket are.
func TestTrusted(t *testing.T) {
	h := newTestHost(t)
	h.must(os.Mkdir(filepath.Dir(h.settings.Socket), 0o700))
	l, err := net.Listen("unix", h.settings.Socket)
	h.must(err)
	var log strings.Builder
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = (&trusted{l, []int{os.Geteuid() + 1}, slog.New(slog.NewTextHandler(&log, nil))}).Accept()
	}()
	conn, err := net.Dial("unix", h.settings.Socket)
	h.must(err)
	defer func() { _ = conn.Close() }()
	h.must(conn.SetReadDeadline(time.Now().Add(10 * time.Second))) // an accepted connection stays idle
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
	h.must(l.Close())
	<-ended
	if !strings.Contains(log.String(), "refused a connection") {
		t.Errorf("log: %s", &log)
	}
}

// call sends a request to the socket and returns the result.
func (h *testHost) call(ctx context.Context, pattern, body string, headers ...string) *http.Response {
	h.Helper()
	method, path, _ := strings.Cut(pattern, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://keel"+path, strings.NewReader(body))
	h.must(err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.settings.Socket)
	}}
	res, err := transport.RoundTrip(req)
	h.must(err)
	h.Cleanup(func() { _ = res.Body.Close() })
	return res
}

// After a reboot, only the records show that jails should exist.
func TestRun_otherStateDirectory(t *testing.T) {
	h := newTestHost(t)
	stop := h.start()
	h.call(t.Context(), "PUT /jails/web", doc("web", 5))
	stop()
	var log strings.Builder
	h.log = &log
	again := func() {
		stop := h.start()
		h.call(t.Context(), "DELETE /jails/none", "") // served by the running loop
		stop()
	}
	again()
	if strings.Contains(log.String(), "without a record") {
		t.Errorf("log: %s", &log)
	}
	h.must(os.Remove(filepath.Join(h.settings.StateDir, "web.jail.json")))
	again()
	if !strings.Contains(log.String(), "there are jails without a record") || !strings.Contains(log.String(), "jails=[web]") {
		t.Errorf("log: %s", &log)
	}
}

// Other clients do not interrupt one that follows the log.
func TestLogs_manyClients(t *testing.T) {
	h := newTestHost(t)
	h.start()
	h.call(t.Context(), "PUT /jails/web", doc("web", 5))
	output := bufio.NewReader(h.call(t.Context(), "GET /jails/web/logs?follow=true", "").Body)
	for range 100 {
		conn, err := net.Dial("unix", h.settings.Socket)
		h.must(err)
		defer func() { _ = conn.Close() }()
	}
	h.call(t.Context(), "GET /jails", "") // all are accepted
	h.must(inject(h.settings.stateSettings, "crash", "web"))
	for line := ""; !strings.Contains(line, "it crashed"); {
		var err error
		line, err = output.ReadString('\n')
		h.must(err)
	}
}

// A client that follows the log does not mistake the agent's exit for the end of the output.
func TestLogs_agentExits(t *testing.T) {
	h := newTestHost(t)
	stop := h.start()
	h.call(t.Context(), "PUT /jails/web", doc("web", 5))
	res := h.call(t.Context(), "GET /jails/web/logs?follow=true", "")
	line, err := bufio.NewReader(res.Body).ReadString('\n')
	if err != nil || !strings.Contains(line, "/bin/sleep 1d was started") {
		t.Errorf("%q, %v", line, err)
	}
	stop()
	if _, err := io.ReadAll(res.Body); err == nil {
		t.Error("the response looks complete")
	}
}

// endless is a driver whose commands run until they are cancelled, and read nothing.
type endless struct {
	driver.Jails
	ended chan struct{}
}

func (e endless) Exec(ctx context.Context, _ string, _ driver.Command, s command.Streams) (int, error) {
	_, _ = io.WriteString(s.Out, "begun")
	<-ctx.Done()
	close(e.ended)
	return 0, ctx.Err()
}

// A command is stopped when its client disconnects or the agent exits.
func TestExec_stopsWithClientOrAgent(t *testing.T) {
	for _, end := range []string{"client", "agent"} {
		t.Run(end, func(t *testing.T) {
			h := newTestHost(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			a, err := open(ctx, h.env(), h.settings)
			h.must(err)
			ended := make(chan struct{})
			a.drv.Jails = endless{a.drv.Jails, ended}
			over := make(chan error, 1)
			go func() { over <- a.run(ctx) }()
			h.call(t.Context(), "PUT /jails/web", doc("web", 5))
			res := h.call(t.Context(), "POST /jails/web/exec", "command: [/bin/sh]", "Connection", "Upgrade", "Upgrade", jailapi.Protocol)
			conn, _ := res.Body.(io.ReadWriteCloser)
			frames := jailapi.NewFrames(conn, conn)
			if _, text, err := frames.Receive(); err != nil || string(text) != "begun" {
				t.Errorf("%s, %v", text, err)
			}
			h.must(frames.Send(jailapi.Stdin, []byte("nobody reads this")))
			if end == "client" {
				h.must(conn.Close())
				<-ended
			}
			cancel()
			<-ended
			h.must(<-over)
		})
	}
}

func TestListen_refusesEveryPermissionOfOthers(t *testing.T) {
	h := newTestHost(t)
	dir := filepath.Dir(h.settings.Socket)
	h.must(os.Mkdir(dir, 0o700))

	for _, mode := range []os.FileMode{0o740, 0o720, 0o710, 0o704, 0o702, 0o701} {
		h.must(os.Chmod(dir, mode))

		if _, err := listen(t.Context(), h.settings.Socket, h.env().Log); !strings.Contains(fmt.Sprint(err), "other users can enter") {
			t.Errorf("%v: got %v", mode, err)
		}
	}
}

func TestRemoveStaleSocket_leavesWhatMayBeInUse(t *testing.T) {
	h := newTestHost(t)
	path := h.settings.StateDir + "/socket"

	other, err := net.ListenPacket("unixgram", path)
	h.must(err)
	t.Cleanup(func() { h.must(other.Close()) })
	h.must(os.Symlink(path, path+"-link"))

	for name, want := range map[string]string{path: "may be listening on this socket", path + "-link": "is not a socket"} {
		if err := removeStaleSocket(t.Context(), name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestIdentifyMachine_keepsItsIDWhenItJoinsACluster(t *testing.T) {
	alone := identifyMachine(settings{})
	joined := identifyMachine(settings{NodeID: "node-1"})

	hostname, _ := os.Hostname()
	if alone.Name != hostname || joined.Name != "node-1" || alone.ID == "" || alone.ID != joined.ID {
		t.Errorf("got %+v alone, and %+v in a cluster", alone, joined)
	}
}
