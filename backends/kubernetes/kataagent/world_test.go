package kataagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/contract"
)

const service = kata.DefaultService

var ref = kata.Ref{Namespace: "5spot-system", Kind: kata.ConfigMap, Name: "kata", Key: "kata.toml", RestartService: service}

// A world is a host, its systemd, and an API server with one Node. Its state is in files,
// so that it survives processes that die.
type world struct {
	dir     string
	systemd contract.Systemd
	mu      *sync.Mutex
}

// objects are what the API server has.
type objects struct {
	Version int
	Keys    map[string]string
	Sources map[string][]byte // by title
	Away    string            // requests that get no answer: patch, node, source, or all
	Stops   int               // answers until the server is away; 0: it stays
	Log     []string          // requests that changed something
	Reads   int
}

func newWorld(t testing.TB, dir string) world {
	t.Helper()
	w := openWorld(dir)
	if err := os.MkdirAll(filepath.Join(dir, "host/etc/k0s/containerd.d"), 0o755); err != nil {
		t.Fatal(err)
	}
	w.systemd.Add(t, service, contract.SystemdUnit{Type: "simple"})
	return w
}

// openWorld returns an existing world.
func openWorld(dir string) world {
	return world{dir: dir, systemd: contract.Systemd{Dir: dir, Plain: true}, mu: new(sync.Mutex)}
}

// change changes what the API server has.
func (w world) change(f func(o *objects)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	name := filepath.Join(w.dir, "objects.json")
	o := objects{Keys: map[string]string{}, Sources: map[string][]byte{}}
	text, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(text, &o)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f(&o)
	if text, err = json.Marshal(o); err == nil {
		err = os.WriteFile(name+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(name+".new", name)
	}
	return err
}

func (w world) set(t testing.TB, f func(o *objects)) {
	t.Helper()
	if err := w.change(f); err != nil {
		t.Fatal(err)
	}
}

// deliver makes a controller deliver a content; nil: the source does not exist.
func (w world) deliver(t testing.TB, ref kata.Ref, content []byte) {
	t.Helper()
	w.set(t, func(o *objects) {
		o.Version++
		o.Keys[kata.Label], o.Keys[kata.RefAnnotation] = kata.Enabled, ref.String()
		if o.Sources[title(ref)] = content; content == nil {
			delete(o.Sources, title(ref))
		}
	})
}

// clear makes the controller remove the reference.
func (w world) clear(t testing.TB) {
	t.Helper()
	w.set(t, func(o *objects) { o.Version++; delete(o.Keys, kata.RefAnnotation) })
}

func (w world) path() string { return filepath.Join(w.dir, "host", directory, name) }

func (w world) write(t testing.TB, content string) {
	t.Helper()
	if err := os.WriteFile(w.path(), []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// A memory is what one agent knows of the API server.
type memory struct {
	world
	known *node // by the watch; nil: nothing
}

var errAway = errors.New("no answer")

func (m *memory) ask(kind string, f func(o *objects)) error {
	away := false
	err := m.change(func(o *objects) {
		if away = o.Away == kind || o.Away == "all"; away {
			return
		}
		f(o)
		if o.Stops--; o.Stops == 0 {
			o.Away = "all"
		}
	})
	if away {
		err = errAway
	}
	return err
}

func (o *objects) node() node {
	return node{version: fmt.Sprint(o.Version), keys: maps.Clone(o.Keys)}
}

func (m *memory) node(_ context.Context, fresh bool) (n node, err error) {
	if !fresh && m.known != nil {
		return *m.known, nil
	}
	return n, m.ask("node", func(o *objects) { o.Reads++; n = o.node() })
}

func (m *memory) source(_ context.Context, ref kata.Ref, _ bool) (content []byte, err error) {
	return content, m.ask("source", func(o *objects) { o.Reads++; content = o.Sources[title(ref)] })
}

func (m *memory) patch(_ context.Context, n node, changes map[string]any) (now node, err error) {
	conflict := false
	err = m.ask("patch", func(o *objects) {
		if conflict = n.version != fmt.Sprint(o.Version); conflict {
			return
		}
		o.Version++
		for _, key := range slices.Sorted(maps.Keys(changes)) {
			if value, ok := changes[key].(string); ok {
				o.Keys[key] = value
			} else {
				delete(o.Keys, key)
			}
		}
		now = o.node()
		o.Log = append(o.Log, fmt.Sprint(len(changes)))
	})
	if conflict {
		err = errConflict
	}
	return now, err
}

// target returns the target of a run by an agent with this server and systemd.
func (w world) target(t testing.TB, s server, run command.Runner) *target {
	t.Helper()
	tree, err := host.OpenDirectory(filepath.Join(w.dir, "host"), directory)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return &target{
		tree: tree, server: s, run: run, uid: os.Getuid(), gid: os.Getgid(),
		metrics: newMetrics(), note: func(sentence string) { t.Log("note: " + sentence) },
	}
}

// run makes one run as the agent does.
func (w world) run(t testing.TB) drift.Result {
	t.Helper()
	return ensure(t, w.target(t, &memory{world: w}, w.systemd))
}

func ensure(t testing.TB, x *target) drift.Result {
	t.Helper()
	return drift.Ensure(t.Context(), x, drift.Options{Lock: func(ctx context.Context) (func(), error) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return x.tree.LockDirectory(ctx)
	}})
}

// dropIn returns a valid content for a letter.
func dropIn(letter string) []byte { return fmt.Appendf(nil, "name = %q\n", letter) }

// letter returns the letter of a content, or of its hash.
func letter(text string) string {
	for _, l := range []string{"A", "B", "C"} {
		if text == string(dropIn(l)) || text == kata.Hash(dropIn(l)) {
			return l
		}
	}
	return text
}

// summary returns the file, and the annotations applied and restarted.
func (w world) summary(t testing.TB) (file, record string) {
	t.Helper()
	content, err := os.ReadFile(w.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		file = "-"
	case err != nil:
		t.Fatal(err)
	default:
		file = letter(string(content))
	}
	w.set(t, func(o *objects) {
		keys := []string{}
		if applied, ok := o.Keys[kata.AppliedAnnotation]; ok {
			keys = append(keys, letter(applied))
		}
		if text, ok := o.Keys[kata.RestartedAnnotation]; ok {
			rec, err := kata.ParseRestarted(text)
			if err != nil {
				keys = append(keys, "invalid")
			} else {
				keys = append(keys, strings.Join([]string{letter(rec.Hash), rec.State}, ":"))
			}
		}
		if o.Keys[kata.Label] == "" {
			keys = append(keys, "no label")
		}
		record = strings.Join(keys, " ")
	})
	return file, record
}

// restarts returns the number of restarts since the last call, and fails the test for
// another command.
func (w world) restarts(t testing.TB) (n int) {
	t.Helper()
	for _, line := range w.systemd.Log(t) {
		if !strings.HasPrefix(line, "restart ") {
			t.Errorf("systemd was told to %s", line)
		}
		n++
	}
	return n
}
