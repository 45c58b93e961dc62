package manager_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/statefile"
)

func TestStore_roundTrip(t *testing.T) {
	b := newFixture(t)
	s := b.store()
	first := manager.Record{Spec: spec("a", nil), Phase: manager.Creating}
	second := manager.Record{Spec: spec("b", nil), Phase: manager.Deleting}
	b.do(s.Save(t.Context(), &first))
	b.do(s.Save(t.Context(), &second))
	b.do(s.Save(t.Context(), &second))
	for _, other := range []string{"notes.txt", "a.jail.json.tmp", ".hidden.jail.json", "memory.json"} {
		b.do(os.WriteFile(filepath.Join(b.dir, other), []byte("{"), 0o600))
	}
	b.equal("records", b.load(), map[string]manager.Record{"a": first, "b": second})
	info, err := os.Stat(filepath.Join(b.dir, "a.jail.json"))
	b.do(err)
	b.equal("mode", info.Mode().String(), "-rw-------")

	b.do(s.Remove("a"))
	b.do(s.Remove("a"))
	b.equal("records", b.load(), map[string]manager.Record{"b": second})
}

func TestStore_optionalFieldsMayBeMissing(t *testing.T) {
	b := newFixture(t)
	b.do(b.store().Save(t.Context(), &manager.Record{Spec: spec("a", nil), Phase: manager.Started}))
	if text := b.read("a.jail.json"); strings.Contains(text, "next") || strings.Contains(text, "usedVolumes") {
		t.Fatalf("the file has optional keys:\n%s", text)
	}
	b.equal("records", b.load(), map[string]manager.Record{"a": {Spec: spec("a", nil), Phase: manager.Started}})
}

// load returns the records, all of which must be readable.
func (b *fixture) load() map[string]manager.Record {
	b.Helper()
	records, unreadable, err := b.store().Load(b.Context())
	b.do(err)
	if len(unreadable) > 0 {
		b.Fatal(unreadable)
	}
	return records
}

// A jail whose record is unreadable is never changed, and the others are still managed.
func TestStore_unreadable(t *testing.T) {
	tests := []struct{ name, old, next, want string }{
		{"half written", `"metadata":`, `"metadata":[`, "record a.jail.json is corrupt (invalid JSON at byte"},
		{"empty", "", "", "record a.jail.json is corrupt (not a JSON object with a formatVersion)"},
		{"no spec", "", `{"formatVersion":1,"phase":"Started"}`, "record a.jail.json: has no spec"},
		{"two documents", "}\n", "}\n{}", "record a.jail.json is corrupt"},
		{"unknown field", `"phase"`, `"deleting":true,"phase"`, "record a.jail.json is corrupt (an unknown key"},
		{"unknown field of the spec", `"bridge"`, `"brigde"`, "record a.jail.json is corrupt (an unknown key"},
		{"unknown phase", `"Started"`, `"Deleted"`, `record a.jail.json: has the unknown phase "Deleted"`},
		{"no successor", `"Started"`, `"Replacing"`, "record a.jail.json: is being replaced, but has no successor"},
		{"another jail's", `"name":"a"`, `"name":"c"`, `record a.jail.json: holds the jail "c", which does not match the file name`},
		{"invalid", `"cpu":"1.5"`, `"cpu":"lots"`, `spec.resources.cpu: "lots" is not a decimal number`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newFixture(t)
			b.up("a", nil)
			b.up("b", at("10.0.60.9/24"))
			good, broken := b.read("a.jail.json"), tt.next
			if tt.old != "" {
				broken = strings.Replace(good, tt.old, tt.next, 1)
			}
			b.write("a.jail.json", broken)
			b.start()
			b.do(b.machine.MarkExited(t.Context(), "keel-a", 1))
			b.do(b.machine.MarkExited(t.Context(), "keel-b", 1))
			for _, err := range []error{b.manager.Record(t.Context(), spec("a", nil)), b.manager.RecordDelete(t.Context(), "a")} {
				if !errors.Is(err, manager.ErrUnreadable) {
					t.Errorf("got %v", err)
				}
			}
			b.pass(5 * time.Second)
			b.fails("a", tt.want)
			b.running("a", false)
			b.running("b", true)
			status := b.manager.Status()[0]
			if status.Name != "a" || status.Phase != jailapi.Unknown || !strings.Contains(status.LastError, tt.want) || !strings.HasSuffix(status.LastError, "fix it, or move it away and Keel no longer manages the jail") {
				t.Errorf("status: %+v, want %s", status, tt.want)
			}
			b.equal("record", b.read("a.jail.json"), broken)

			b.write("a.jail.json", good)
			b.pass(5 * time.Second)
			b.ok("a")
			b.running("a", true)
		})
	}
}

func TestStore_movedAway(t *testing.T) {
	b := newFixture(t)
	b.up("a", nil)
	b.write("a.jail.json", "{")
	b.start()
	file := filepath.Join(b.dir, "a.jail.json")
	b.do(os.Remove(file))
	b.do(os.Symlink("elsewhere.yaml", file))
	b.pass(5 * time.Second)
	b.fails("a", "record a.jail.json: is a symlink, and its target is missing")
	b.do(os.Remove(file))
	b.pass(5 * time.Second)
	b.equal("status", len(b.manager.Status()), 0)
	b.running("a", true)
	b.do(b.manager.Record(t.Context(), spec("b", nil)))
	b.pass(0)
	b.fails("b", "keel-a has the address 10.0.60.5/24, and Keel does not manage that jail")
}

// After a downgrade, the jail keeps running, and its record, root and volume stay as they are.
func TestStore_newerRecord(t *testing.T) {
	tests := map[string]*strings.Replacer{
		"format version 2":       strings.NewReplacer(`"formatVersion":1`, `"formatVersion":2`),
		"capability version 999": strings.NewReplacer(`"capability":1`, `"capability":999`, `"bridge"`, `"later":1,"bridge"`),
	}
	for version, upgrade := range tests {
		t.Run(version, func(t *testing.T) {
			runLiveAfter(t, func(b *fixture) {
				b.up("a", nil)
				b.write("a.jail.json", upgrade.Replace(b.read("a.jail.json")))
			}, func(b *live) {
				before := b.contents()
				record := b.read("a.jail.json")
				b.elapse(time.Minute)

				_, applyErr := b.manager.Apply(b.Context(), spec("a", nil), true)
				_, stopErr := b.manager.Stop(b.Context(), "a")
				_, deleteErr := b.manager.Delete(b.Context(), "a")
				volumeErr := b.manager.Volumes.Catalog.Delete(b.Context(), "a-data")
				statusErr := errors.New(b.statusOf("a").LastError)

				for _, err := range []error{applyErr, stopErr, deleteErr, volumeErr, statusErr} {
					if !strings.Contains(fmt.Sprint(err), "a.jail.json was written by a newer Keel ("+version) {
						b.Errorf("got %v", err)
					}
				}

				strays, err := b.manager.Unmanaged(b.Context())
				b.do(err)
				b.equal("jails without a record", len(strays), 0)
				b.equal("host", b.contents(), before)
				b.equal("record", b.read("a.jail.json"), record)
				b.running("a", true)
			})
		})
	}
}

func TestCollect_leavesARootWithANewerMark(t *testing.T) {
	const mark = `{"formatVersion":2,"root":"old"}`

	b := newFixture(t)
	b.do(b.machine.AddImage(t.Context(), "tank/keel/jails/old"))
	b.write("old.retired.json", mark)
	b.pass(0)
	b.manager.Collect(t.Context())

	b.equal("refused", statefile.IsNewer(b.results["root/old"].Err), true)
	b.equal("root", b.has("dataset tank/keel/jails/old quota=0"), true)
	b.equal("mark", b.read("old.retired.json"), mark)
}

// FuzzRecord: an accepted record is valid, and stays the same when saved and read
// again.
func FuzzRecord(f *testing.F) {
	text, err := statefile.Format{Version: 1}.Encode(manager.Record{Spec: spec("a", nil), Phase: manager.Deleting})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add(bytes.Replace(text, []byte(`"phase"`), []byte(`"usedVolumes":[],"next":null,"phase"`), 1))
	f.Add(bytes.Replace(text, []byte(`"phase"`), []byte(`"next":{},"phase"`), 1))
	f.Add([]byte(`{"formatVersion":1,"spec":null}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		b := &fixture{T: t, dir: t.TempDir()}
		b.write("a.jail.json", string(data))

		records, _, err := b.store().Load(t.Context())
		b.do(err)

		r, ok := records["a"]
		if !ok {
			return
		}
		if r.Spec.Metadata.Name != "a" || r.Spec.Validate() != nil {
			t.Fatalf("read as %+v", r)
		}

		b.do(b.store().Save(t.Context(), &r))
		if diff := cmp.Diff(r, b.load()["a"], cmpopts.EquateEmpty()); diff != "" {
			t.Fatal(diff)
		}
	})
}
