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
	"github.com/tlspu/keel/test/support/contract"
)

const service = kata.DefaultService

var ref = kata.Ref{Namespace: "5spot-system", Kind: kata.ConfigMap, Name: "kata", Key: "kata.toml", RestartService: service}

// fixture is a fake host, systemd and API server. Its state is kept in files so that it
// survives killed processes.
type fixture struct {
	dir     string
	systemd contract.Systemd
	mu      *sync.Mutex
}

// objects is the state of the fake API server.
type objects struct {
	Version int
	Keys    map[string]string
	Sources map[string][]byte // by sourceKey
	Failing string            // the requests that fail: patch, node, source or all
	Stops   int               // responses until an outage starts; 0 means never
	Log     []string          // requests that changed something
}

func newFixture(t testing.TB, dir string) fixture {
	t.Helper()
	w := openFixture(dir)
	if err := os.MkdirAll(filepath.Join(dir, "host/etc/k0s/containerd.d"), 0o755); err != nil {
		t.Fatal(err)
	}
	w.systemd.Add(t, service, contract.SystemdUnit{Type: "simple"})
	return w
}

// openFixture returns an existing fixture.
func openFixture(dir string) fixture {
	return fixture{dir: dir, systemd: contract.Systemd{Dir: dir, Plain: true}, mu: new(sync.Mutex)}
}

// change updates the state of the fake API server.
func (fx fixture) change(f func(o *objects)) error {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	name := filepath.Join(fx.dir, "objects.json")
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

func (fx fixture) set(t testing.TB, f func(o *objects)) {
	t.Helper()
	if err := fx.change(f); err != nil {
		t.Fatal(err)
	}
}

// deliver makes a controller deliver a content; nil: the source does not exist.
func (fx fixture) deliver(t testing.TB, ref kata.Ref, content []byte) {
	t.Helper()
	fx.set(t, func(o *objects) {
		o.Version++
		o.Keys[kata.Label], o.Keys[kata.RefAnnotation] = kata.Enabled, ref.String()
		if o.Sources[sourceKey(ref)] = content; content == nil {
			delete(o.Sources, sourceKey(ref))
		}
	})
}

// clear makes the controller remove the reference.
func (fx fixture) clear(t testing.TB) {
	t.Helper()
	fx.set(t, func(o *objects) { o.Version++; delete(o.Keys, kata.RefAnnotation) })
}

func (fx fixture) path() string { return filepath.Join(fx.dir, "host", directory, name) }

func (fx fixture) write(t testing.TB, content string) {
	t.Helper()
	if err := os.WriteFile(fx.path(), []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// fakeAPI is one agent's view of the fake API server.
type fakeAPI struct {
	fixture
	known *node // the watch cache, if any
}

var errUnavailable = errors.New("no response")

func (a *fakeAPI) request(kind string, f func(o *objects)) error {
	away := false
	err := a.change(func(o *objects) {
		if away = o.Failing == kind || o.Failing == "all"; away {
			return
		}
		f(o)
		if o.Stops--; o.Stops == 0 {
			o.Failing = "all"
		}
	})
	if away {
		err = errUnavailable
	}
	return err
}

func (o *objects) node() node {
	return node{version: fmt.Sprint(o.Version), keys: maps.Clone(o.Keys)}
}

func (a *fakeAPI) node(_ context.Context, fresh bool) (n node, err error) {
	if !fresh && a.known != nil {
		return *a.known, nil
	}
	return n, a.request("node", func(o *objects) { n = o.node() })
}

func (a *fakeAPI) source(_ context.Context, ref kata.Ref, _ bool) (content []byte, err error) {
	return content, a.request("source", func(o *objects) { content = o.Sources[sourceKey(ref)] })
}

func (a *fakeAPI) patch(_ context.Context, n node, changes map[string]any) (now node, err error) {
	conflict := false
	err = a.request("patch", func(o *objects) {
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
func (fx fixture) target(t testing.TB, s nodeAPI, run command.Runner) *target {
	t.Helper()
	tree, err := host.OpenDirectory(filepath.Join(fx.dir, "host"), directory)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return &target{
		tree: tree, server: s, run: run, uid: os.Getuid(), gid: os.Getgid(),
		metrics: newMetrics(), note: func(message string) { t.Log("note: " + message) },
	}
}

// run makes one run as the agent does.
func (fx fixture) run(t testing.TB) drift.Result {
	t.Helper()
	return ensure(t, fx.target(t, &fakeAPI{fixture: fx}, fx.systemd))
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
func (fx fixture) summary(t testing.TB) (file, record string) {
	t.Helper()
	content, err := os.ReadFile(fx.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		file = "-"
	case err != nil:
		t.Fatal(err)
	default:
		file = letter(string(content))
	}
	fx.set(t, func(o *objects) {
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
func (fx fixture) restarts(t testing.TB) (n int) {
	t.Helper()
	for _, line := range fx.systemd.Log(t) {
		if !strings.HasPrefix(line, "restart ") {
			t.Errorf("systemd was told to %s", line)
		}
		n++
	}
	return n
}

func sourceKey(ref kata.Ref) string { return filepath.Join(ref.Kind, ref.Namespace, ref.Name, ref.Key) }
