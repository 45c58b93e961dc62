package freebsd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/supervisor"
	"github.com/tlspu/keel/core/command"
)

// A fakeHost responds to the driver's commands as FreeBSD does, with the messages that are
// known of it. The commands in its jails are real processes, in a real directory.
type fakeHost struct {
	root    string // its file system
	own     string // files of the fake itself
	noRACCT bool
	runs    *supervisor.Supervisor

	mu       sync.Mutex
	nextJail int
	jails    map[string]jailInfo
	rules    []string
	datasets map[string]*fakeDataset
	mounts   [][3]string // source, target, type
	ifaces   []*fakeIface
}

type fakeDataset struct {
	quota, origin string
	unmounted     bool
	dying         bool // a snapshot that goes with its last clone
}

type fakeIface struct {
	name, kind, description, ether string
	vnet                           string // a jail
	inet, members                  []string
	up                             bool
	pair                           *fakeIface
	routed                         bool // the jail has a default route
}

// jexec enters a fake jail: it records the process in the file of the jail.
const jexec = `#!/bin/sh
dir=$(dirname "$0")
[ "$1" != -U ] || shift 2
id=$(cat "$dir/name/$1" 2>/dev/null) || { echo "jexec: jail \"$1\" not found" >&2; exit 1; }
echo $$ >>"$dir/id/$id"
shift
exec "$@"
`

func newFakeHost(t testing.TB) *fakeHost {
	t.Helper()
	h := &fakeHost{root: t.TempDir(), own: t.TempDir(), jails: map[string]jailInfo{}, datasets: map[string]*fakeDataset{}}
	for _, dir := range []string{h.own + "/name", h.own + "/id", h.own + "/runs"} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(h.own+"/jexec", []byte(jexec), 0o755); err != nil {
		t.Fatal(err)
	}
	var err error
	if h.runs, err = supervisor.Open(h.own + "/runs"); err != nil {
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

// killAll ends the commands, and waits until their parents have recorded that.
func (h *fakeHost) killAll(t testing.TB) {
	late, look := time.NewTimer(time.Minute), time.NewTicker(5*time.Millisecond)
	defer late.Stop()
	defer look.Stop()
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
		case <-look.C:
		case <-late.C:
			t.Fatalf("commands do not end: %+v", runs)
		}
	}
}

// An answer is the result of a command.
type answer struct {
	out, err string
	code     int
}

func fails(format string, args ...any) answer {
	return answer{err: fmt.Sprintf(format, args...) + "\n", code: 1}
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
	a := h.answer(c.Argv)
	if a.code != 0 {
		return []byte(a.out), &command.ExitError{Cmd: c, Code: a.code, Stderr: a.err}
	}
	return []byte(a.out), nil
}

func (h *fakeHost) answer(argv []string) answer {
	args := argv[1:]
	switch argv[0] {
	case zfsPath:
		return h.zfs(args...)
	case mountPath, umountPath:
		return h.mount(argv...)
	case ifconfigPath:
		return h.ifconfig("", args...)
	case jlsPath:
		return h.jls()
	case jailPath:
		return h.jail(args...)
	case jexecPath:
		return h.inJail(args...)
	case psPath:
		out := "    1  0 ILs\n"
		for pid, p := range h.processes() {
			out += fmt.Sprintf("%5d %2d %s\n", pid, p.jail, map[bool]string{true: "Z", false: "SJ"}[p.zombie])
		}
		return answer{out: out}
	case pkillPath:
		found := 1
		for pid, p := range h.processes() {
			if strconv.Itoa(p.jail) == args[2] {
				found = 0
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		return answer{code: found}
	case killPath:
		pid, err := strconv.Atoi(args[1])
		if err != nil || syscall.Kill(pid, syscall.SIGTERM) != nil {
			return fails("kill: %s: No such process", args[1])
		}
		return answer{}
	case rctlPath:
		return h.rctl(args...)
	case daemonPath:
		return h.daemon(args[1:])
	}
	return answer{err: "there is no such program: " + argv[0], code: 127}
}

// daemon runs the supervisor of a command, with the fake's paths.
func (h *fakeHost) daemon(argv []string) answer {
	argv = slices.Clone(argv)
	for i, word := range argv {
		if word == jexecPath {
			argv[i] = h.own + "/jexec"
		}
	}
	child := exec.Command(argv[0], argv[1:]...)
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := child.Start(); err != nil {
		return fails("daemon: %v", err)
	}
	go func() { _ = child.Wait() }()
	return answer{}
}

// Attach runs jexec for someone who uses it.
func (h *fakeHost) Attach(ctx context.Context, c command.Cmd, s command.Streams) (int, error) {
	c.Argv = append([]string{h.own + "/jexec"}, c.Argv[1:]...)
	return command.Exec{}.Attach(ctx, c, s)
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

func (h *fakeHost) jls() answer {
	var list []string
	for name, c := range h.jails {
		list = append(list, fmt.Sprintf(`{"jid":%d,"hostname":"%s","path":"%s","name":"%s","state":"ACTIVE","cpusetid":2, "ipv4_addrs": [], "ipv6_addrs": []}`, c.id, name, c.root, name))
	}
	return answer{out: `{"__version": "2", "jail-information": {"jail": [` + strings.Join(list, ", ") + "]}\n}\n"}
}

func (h *fakeHost) jail(args ...string) answer {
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
			if i.vnet == args[1] {
				i.vnet, i.inet, i.routed = "", nil, false
			}
		}
		delete(h.jails, args[1])
		_ = os.Remove(h.own + "/name/" + args[1])
		return answer{}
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
	_ = os.WriteFile(h.own+"/name/"+name, []byte(strconv.Itoa(h.nextJail)), 0o644)
	return answer{}
}

// inJail runs the programs that the driver needs in an image.
func (h *fakeHost) inJail(args ...string) answer {
	name, argv := args[0], args[1:]
	if _, ok := h.jails[name]; !ok {
		return fails("jexec: jail \"%s\" not found", name)
	}
	if argv[0] == ifconfigPath {
		return h.ifconfig(name, argv[1:]...)
	}
	for _, i := range h.ifaces {
		if i.vnet != name || len(i.inet) == 0 {
			continue
		}
		if i.routed {
			return fails("route: message indicates error: File exists\nadd net default: gateway %s fib 0: route already in table", argv[3])
		}
		i.routed = true
		return answer{out: "add net default: gateway " + argv[3] + "\n"}
	}
	return fails("route: message indicates error: Network is unreachable")
}

func (h *fakeHost) rctl(args ...string) answer {
	if h.noRACCT {
		return fails("rctl: RACCT/RCTL present, but disabled; enable using kern.racct.enable=1 tunable")
	}
	if len(args) == 0 {
		return answer{out: strings.Join(append(h.rules, ""), "\n")}
	}
	a := answer{}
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
