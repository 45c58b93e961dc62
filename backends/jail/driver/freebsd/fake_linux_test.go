package freebsd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/command"
)

// A fakeHost simulates FreeBSD's responses to the driver's commands, including its known error
// messages. The commands in its jails are real processes, in a real directory.
type fakeHost struct {
	shown       sync.Map              // by mount point: the fileIdentity of what is mounted there
	duringMount func() (after func()) // runs around the moment at which the kernel looks the source up

	root        string // its file system
	own         string // files of the fake itself
	noRACCT     bool
	noAutomount bool // of new datasets
	mtu         int  // of its default route; 0: 1500
	runs        *supervisor.Supervisor

	mu       sync.Mutex
	nextJail int
	jails    map[string]jailInfo
	rules    []string
	datasets map[string]*fakeDataset
	mounts   [][3]string // source, target, type
	ifaces   []*fakeIface
	arp      map[string]string // the permanent MAC of each address
	devfs    map[string]string // rules by ruleset
	pf       map[string]string // output by arguments; nil: pf.ko is not loaded
	linger   bool              // removed jails stay dying
	dying    []string          // their roots
}

type fakeDataset struct {
	quota, origin string
	properties    properties
	unmounted     bool
	dying         bool // a snapshot that goes with its last clone
}

type fakeIface struct {
	name, kind, description, ether string
	vnet                           string // a jail
	group                          string
	inet, members                  []string
	up                             bool
	pair                           *fakeIface
	router                         string          // of the jail's default route
	flags                          map[string]bool // as a member of a bridge
	static                         string          // the MAC that its bridge has for it
}

// fakeAttach records this process as a member of a fake jail. While the FIFO "slow" exists, it
// waits before that.
func fakeAttach(own string, p processSpec) error {
	_, _ = os.ReadFile(own + "/slow")
	members, err := os.OpenFile(fmt.Sprintf("%s/id/%d", own, p.JailID), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err == nil {
		_, err = fmt.Fprintln(members, os.Getpid())
	}
	return err
}

func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "enter" {
		ctx := context.Background() //nolint:forbidigo // this is a main function
		fmt.Println(enter(ctx, os.Args[3], func(p processSpec) error { return fakeAttach(os.Args[2], p) }))
		os.Exit(127)
	}
	m.Run()
}

func newFakeHost(t testing.TB) *fakeHost {
	t.Helper()
	h := &fakeHost{root: t.TempDir(), own: t.TempDir(), jails: map[string]jailInfo{}, datasets: map[string]*fakeDataset{}}
	for _, dir := range []string{h.own + "/id", h.own + "/runs"} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	h.arp = map[string]string{}
	h.devfs = map[string]string{"1": "100 hide\n", "4": "100 include 1\n200 include 2\n"}
	h.pf = map[string]string{"-s info": "Status: Enabled", "-s rules": `anchor "keel-ingress" all`}
	h.pf["-s nat"] = "nat-anchor \"keel-ingress\" all\nrdr-anchor \"keel-ingress\" all\n"
	var err error
	if h.runs, err = supervisor.Open(t.Context(), h.own+"/runs"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		h.killAll(t)
		_ = h.runs.Close()
	})
	for _, name := range []string{"zroot", "zroot/keel", "zroot/keel/base", "zroot/keel/base/x"} {
		h.zfs("create", "-p", name)
	}
	h.ifaces = []*fakeIface{{name: "vtnet0", up: true, ether: "02:00:5e:10:00:01", inet: []string{"198.51.100.91/26"}}}
	return h
}

// killAll kills the commands, and waits until their supervisors have recorded that.
func (h *fakeHost) killAll(t testing.TB) {
	late, poll := time.NewTimer(time.Minute), time.NewTicker(5*time.Millisecond)
	defer late.Stop()
	defer poll.Stop()
	for {
		runs, err := h.runs.List()
		if err != nil {
			t.Fatal(err)
		}
		ended := true
		for _, r := range runs {
			if r.PID > 1 && r.Exit == nil {
				ended = false
				_ = syscall.Kill(r.PID, syscall.SIGKILL)
			}
		}
		if ended {
			return
		}
		select {
		case <-poll.C:
		case <-late.C:
			t.Fatalf("commands do not end: %+v", runs)
		}
	}
}

const defaultRoute = `   route to: 0.0.0.0
destination: 0.0.0.0
       mask: 0.0.0.0
    gateway: 198.51.100.65
        fib: 0
  interface: vtnet0
      flags: <UP,GATEWAY,DONE,STATIC>
 recvpipe  sendpipe  ssthresh  rtt,msec    mtu        weight    expire
       0         0         0         0      %d         1         0
`

// A response is the result of a command.
type response struct {
	out, err string
	code     int
}

func fails(format string, args ...any) response {
	return response{err: fmt.Sprintf(format, args...) + "\n", code: 1}
}

func (h *fakeHost) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if c.Timeout == 0 {
		return nil, fmt.Errorf("run %s: it has no time limit of the driver", c)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.response(c.Argv)
	if len(a.out) > max(c.MaxOutput, 1<<20) {
		return nil, fmt.Errorf("run %s: too much output", c)
	}
	if c.Argv[0] == pfctlPath && slices.Contains(c.Argv, "-f") && h.pf != nil {
		h.pf["-a keel-ingress -s nat"] = string(c.Stdin)

		// The earlier tables stay for a while.
		for _, table := range regexp.MustCompile(`table <(.*)>`).FindAllStringSubmatch(string(c.Stdin), -1) {
			if line := "\n" + table[1]; !strings.Contains(h.pf["-a keel-ingress -s Tables"], line) {
				h.pf["-a keel-ingress -s Tables"] += line
			}
		}
	}
	if a.code != 0 {
		return []byte(a.out), &command.ExitError{Cmd: c, Code: a.code, Stderr: a.err}
	}
	return []byte(a.out), nil
}

func (h *fakeHost) response(argv []string) response {
	args := argv[1:]
	switch argv[0] {
	case zfsPath:
		return h.zfs(args...)
	case mountPath, umountPath:
		return h.mount(argv...)
	case devfsPath:
		return response{out: h.devfs[args[2]]}
	case netstatPath:
		return response{out: routingTable}
	case pfctlPath:
		if h.pf == nil {
			return fails("pfctl: Failed to open netlink: Bad file descriptor")
		}
		if args[0] == "-k" && args[1] == "key" {
			h.pf["killed"] += args[3] + "\n"
		}
		return response{out: h.pf[strings.Join(args, " ")]}
	case ifconfigPath, routePath:
		if args[0] == "-j" {
			return h.inJail(append([]string{args[1], argv[0]}, args[2:]...)...)
		}
		if slices.Equal(args, []string{"-n", "get", "default"}) {
			return response{out: fmt.Sprintf(defaultRoute, cmp.Or(h.mtu, 1500))}
		}
		return h.ifconfig("", args...)
	case arpPath:
		return h.neighbours(args[1:]...)
	case jlsPath:
		return h.jls(slices.Contains(args, "-d"), slices.Contains(args, "-v"))
	case jailPath:
		return h.jail(args...)
	case psPath:
		out := "    1  0 ILs\n"
		all := h.processes()
		runs, _ := h.runs.List()
		for _, r := range runs {
			if _, jailed := all[r.PID]; !jailed && r.Exit == nil && r.PID > 0 && syscall.Kill(r.PID, 0) == nil {
				all[r.PID] = process{parent: r.Parent}
			}
		}
		for pid, p := range all {
			out += fmt.Sprintf("%5d %2d %s %d\n", pid, p.jail, map[bool]string{true: "Z", false: "SJ"}[p.zombie], p.parent)
		}
		return response{out: out}
	case pkillPath:
		found := 1
		for pid, p := range h.processes() {
			if strconv.Itoa(p.jail) == args[2] {
				found = 0
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		return response{code: found}
	case killPath:
		pid, err := strconv.Atoi(args[1])
		if err != nil || syscall.Kill(pid, unix.SignalNum("SIG"+args[0][1:])) != nil {
			return fails("kill: %s: No such process", args[1])
		}
		return response{}
	case rctlPath:
		return h.rctl(args...)
	case daemonPath:
		return h.daemon(args[1:])
	}
	return response{err: "there is no such program: " + argv[0], code: 127}
}

// daemon runs the supervisor of a command.
func (h *fakeHost) daemon(argv []string) response {
	child := exec.Command(argv[0], argv[1:]...)
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := child.Start(); err != nil {
		return fails("daemon: %v", err)
	}
	go func() { _ = child.Wait() }()
	return response{}
}

func (h *fakeHost) Attach(ctx context.Context, c command.Cmd, s command.Streams) (int, error) {
	if c.Argv[0] == zfsPath {
		return attachThrough(ctx, h, c, s)
	}

	return command.Exec{}.Attach(ctx, c, s)
}

func attachThrough(ctx context.Context, run command.Runner, c command.Cmd, s command.Streams) (int, error) {
	out, err := run.Run(ctx, c)
	_, _ = s.Out.Write(out)

	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		_, err = io.WriteString(s.Err, exit.Stderr)
		return exit.Code, err
	}

	return 0, err
}

// processes lists the processes that entered a jail and still exist.
func (h *fakeHost) processes() map[int]process {
	all := map[int]process{}
	files, _ := filepath.Glob(h.own + "/id/*")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		id, _ := strconv.Atoi(path.Base(file))
		for _, word := range strings.Fields(string(text)) {
			pid, _ := strconv.Atoi(word)
			stat, err := os.ReadFile("/proc/" + word + "/stat")
			if err != nil {
				continue
			}
			_, state, _ := strings.Cut(string(stat), ") ")
			all[pid] = process{jail: id, zombie: state[0] == 'Z'}
		}
	}
	return all
}

func (h *fakeHost) jls(dying, verbose bool) response {
	// Root in a jail chooses its host name, and libxo does not escape a control character.
	hostname := ""
	if verbose {
		hostname = "\"hostname\":\"a\tb\","
	}

	var list []string
	for _, root := range h.dying {
		if dying {
			list = append(list, `{"jid":"99","name":"99","path":"`+root+`","dying":"true"}`)
		}
	}
	for name, c := range h.jails {
		list = append(list, fmt.Sprintf(`{"jid":"%d",%s"name":"%s","path":"%s","dying":"false"}`, c.id, hostname, name, c.root))
	}
	return response{out: `{"__version": "2", "jail-information": {"jail": [` + strings.Join(list, ", ") + "]}\n}\n"}
}

func (h *fakeHost) jail(args ...string) response {
	if args[0] == "-R" {
		c, ok := h.jails[args[1]]
		if !ok {
			return fails("jail: \"%s\" not found", args[1])
		}
		for pid, p := range h.processes() {
			if p.jail == c.id {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		for _, i := range h.ifaces {
			if i.vnet == args[1] && h.linger {
				i.vnet = "dying"
			} else if i.vnet == args[1] {
				i.vnet = ""
				i.inet = nil
				i.router = ""
			}
		}
		delete(h.jails, args[1])
		if h.linger {
			h.dying = append(h.dying, c.root)
		}
		return response{}
	}
	set := map[string]string{}
	for _, arg := range args[1:] {
		name, value, _ := strings.Cut(arg, "=")
		set[name] = value
	}
	name, root := set["name"], set["path"]
	if _, ok := h.jails[name]; ok {
		return fails("jail: jail \"%s\" already exists", name)
	}
	if _, err := os.Stat(h.root + root + "/dev"); err != nil {
		return fails("mount_devfs: %s/dev: No such file or directory", root)
	}
	h.nextJail++
	h.jails[name] = jailInfo{h.nextJail, root}
	h.mounts = append(h.mounts, [3]string{"devfs", root + "/dev", "devfs"})
	if set["mount.fdescfs"] == "true" {
		h.mounts = append(h.mounts, [3]string{"fdescfs", root + "/dev/fd", "fdescfs"})
	}
	if set["mount.procfs"] == "true" {
		h.mounts = append(h.mounts, [3]string{"proc", root + "/proc", "procfs"})
	}
	return response{}
}

// inJail runs ifconfig -j and route -j.
func (h *fakeHost) inJail(args ...string) response {
	name, argv := args[0], args[1:]
	if _, ok := h.jails[name]; !ok {
		return fails("ifconfig: jail \"%s\" not found", name)
	}
	if argv[0] == ifconfigPath {
		return h.ifconfig(name, argv[1:]...)
	}
	return h.route(name, argv[1:]...)
}

func (h *fakeHost) rctl(args ...string) response {
	if h.noRACCT {
		return fails("rctl: RACCT/RCTL present, but disabled; enable using kern.racct.enable=1 tunable")
	}
	if len(args) == 0 {
		return response{out: strings.Join(append(h.rules, ""), "\n")}
	}
	a := response{}
	for _, rule := range args[1:] {
		if args[0] == "-a" {
			h.rules = append(h.rules, rule)
			continue
		}
		before := len(h.rules)
		h.rules = slices.DeleteFunc(h.rules, func(r string) bool {
			return strings.HasPrefix(r, rule+":") || strings.HasPrefix(r, rule+"=")
		})
		if len(h.rules) == before {
			a.err += "rctl: failed to remove rule '" + rule + "': No such process\n"
			a.code++
		}
	}
	return a
}
