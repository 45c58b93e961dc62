package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func testArchive() Archive {
	return Archive{SecretKey: "key", Records: map[string]json.RawMessage{
		state.CAKey:   state.Encode(pki.Credentials{}),
		state.MetaKey: state.Encode(state.Meta{Era: 7}),
	}}
}

// A fake is a control plane and its repository.
type fake struct {
	version Version
	support Support
	entries []Entry
	failing string
	calls   []string
	now     time.Time
}

func (f *fake) call(name string) error {
	if f.calls = append(f.calls, name); name == f.failing {
		return errors.New("failed")
	}

	return nil
}

func (f *fake) Version() (Version, Support)                   { return f.version, f.support }
func (f *fake) Archive() (Archive, Version, error)            { return Archive{}, f.version, nil }
func (f *fake) ListOrCreate(context.Context) ([]Entry, error) { return f.entries, f.call("list") }
func (f *fake) Read(context.Context, string) (Archive, error) { return Archive{}, f.call("read") }
func (f *fake) Prune(context.Context, Version) error          { return f.call("prune") }

func (f *fake) Save(context.Context, string, Archive, Version) (string, error) {
	return "id", f.call("save")
}

func TestSchedule(t *testing.T) {
	f := &fake{version: Version{"a", 1, 1}}
	s := &Schedule{Repository: f, Source: f, Now: func() time.Time { return f.now }}

	for _, step := range []struct {
		name   string
		change func()
		want   string
	}{
		{"just started", func() {}, "[] <nil>"},
		{"no node follows", func() { f.support = NoNodes }, "[list] <nil>"},
		{"no list", func() { f.support, f.failing = Majority, "list" }, "[list] failed"},
		{"not stored", func() { f.failing = "save" }, "[list save] failed"},
		{"not readable", func() { f.failing = "read" }, "[list save read] read backup"},
		{"not pruned", func() { f.failing = "prune" }, "[list save read prune] remove old"},
		{"repaired", func() { f.failing = "" }, "[list prune] <nil>"},
		{"unchanged", func() { f.entries = []Entry{{Version: f.version}, {Version: Version{"b", 9, 9}}} }, "[] <nil>"},
		{"changed", func() { f.version.Revision++ }, "[list save read] <nil>"},
		{"a day later", func() { f.now = f.now.Add(maxAge) }, "[list save read] <nil>"},
		{"partitioned", func() { f.support = Minority }, "[list] <nil>"},
		{"restored elsewhere", func() { f.entries[0].Era++ }, "[list] this is a former"},
		{"only a drill", func() { f.version.Revision++; f.support = Majority }, "[list save read] a restored copy"},
	} {
		f.calls = nil
		step.change()

		err := s.Check(t.Context())
		if got := fmt.Sprint(f.calls, err); !strings.HasPrefix(got, step.want) {
			t.Errorf("%s: got %s, want %s", step.name, got, step.want)
		}
	}
}

func TestChoose(t *testing.T) {
	entry := func(id, cluster string) Entry { return Entry{restic.FileBackup{ID: id}, Version{Cluster: cluster}} }
	entries := []Entry{entry("11", "a"), entry("12", "a"), entry("21", "b")}

	for _, tt := range []struct {
		count    int
		id, want string
	}{{0, "", ""}, {2, "", "12"}, {3, "", ""}, {3, "1", ""}, {3, "11", "11"}, {3, "3", ""}} {
		if got, err := Choose(entries[:tt.count], tt.id); got.ID != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%+v: got %q, %v", tt, got.ID, err)
		}
	}
}

func TestRepository_ordersByEraAndNotByTime(t *testing.T) {
	parts.Need(t, "restic")

	stateDir := t.TempDir()
	r := Repository{Credentials: t.TempDir() + "/env"}
	must.Do(os.WriteFile(r.Credentials, []byte("RESTIC_PASSWORD=pa$$\nRESTIC_REPOSITORY="+t.TempDir()+"/new"), 0o600))

	must.Get(r.ListOrCreate(t.Context()))
	must.Get(r.Save(t.Context(), stateDir, testArchive(), Version{"a", 2, 1}))
	must.Get(r.Save(t.Context(), stateDir, Archive{}, Version{"a", 1, 9}))
	must.Do(r.keepOnly(t.Context(), Version{"a", 1, 9}, "--keep-last=1")) // which spares the other era

	entries := must.Get(r.List(t.Context()))
	if _, err := Choose(entries, ""); err == nil {
		t.Error("one of two conflicting control planes was chosen unasked")
	}

	latest := Latest(entries, "a")
	if got := must.Get(r.Read(t.Context(), latest.ID)); got.SecretKey != "key" || latest.Version != (Version{"a", 2, 1}) {
		t.Errorf("got %v from %v", got, latest)
	}

	if left := must.Get(os.ReadDir(stateDir)); len(left) > 0 {
		t.Errorf("the keys are left in %v", left)
	}

	must.Do(os.Chmod(r.Credentials, 0o644))
	if _, err := r.List(t.Context()); err == nil {
		t.Error("credentials that all can read were used")
	}
}

func TestRestore_beginsALaterEraOnlyInAnEmptyStore(t *testing.T) {
	db := must.Get(store.OpenBolt(t.TempDir() + "/db"))
	defer db.Close() //nolint:errcheck // a test

	for _, tt := range []struct{ prepare, want error }{{io.EOF, io.EOF}, {nil, nil}, {io.EOF, ErrNotEmpty}} {
		if err := testArchive().Restore(t.Context(), db, 3, func() error { return tt.prepare }); !errors.Is(err, tt.want) {
			t.Errorf("got %v, want %v", err, tt.want)
		}
	}

	if meta := must.Get(db.Init(t.Context(), state.MetaKey, nil)); !bytes.Contains(meta, []byte(`"era":8`)) {
		t.Errorf("got %s", meta)
	}
}

func TestIsEncrypted(t *testing.T) {
	for _, want := range []bool{false, true} {
		archive := testArchive()
		archive.Records[state.MetaKey] = state.Encode(state.Meta{Ranges: state.Ranges{Encrypted: want}})

		if archive.IsEncrypted() != want {
			t.Errorf("want %t", want)
		}
	}
}
