package jail_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail"
)

func TestStore_roundTrip(t *testing.T) {
	b := newFixture(t)
	s := b.store()
	first := jail.Record{Spec: spec("a", nil), EpairOrdinal: 7, Provisioning: true}
	second := jail.Record{Spec: spec("b", nil), EpairOrdinal: 8, Deleting: true}
	b.do(s.Save(t.Context(), &first))
	b.do(s.Save(t.Context(), &second))
	b.do(s.Save(t.Context(), &second))
	for _, other := range []string{"notes.txt", "a.yaml.tmp", ".hidden.yaml"} {
		b.do(os.WriteFile(filepath.Join(b.dir, other), []byte("{"), 0o600))
	}
	b.equal("records", b.load(), map[string]jail.Record{"a": first, "b": second})
	info, err := os.Stat(filepath.Join(b.dir, "a.yaml"))
	b.do(err)
	b.equal("mode", info.Mode().String(), "-rw-------")

	b.do(s.Remove("a"))
	b.do(s.Remove("a"))
	b.equal("records", b.load(), map[string]jail.Record{"b": second})
}

func TestStore_optionalFieldsMayBeMissing(t *testing.T) {
	b := newFixture(t)
	b.do(b.store().Save(t.Context(), &jail.Record{Spec: spec("a", nil), EpairOrdinal: 7}))
	if text := b.read("a.yaml"); strings.Contains(text, "deleting") || strings.Contains(text, "provisioning") {
		t.Fatalf("the file is no old one:\n%s", text)
	}
	b.equal("records", b.load(), map[string]jail.Record{"a": {Spec: spec("a", nil), EpairOrdinal: 7}})
}

// load returns the records, all of which must be readable.
func (b *fixture) load() map[string]jail.Record {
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
		{"half written", "metadata:", "metadata: [", "record a.yaml: not valid YAML: "},
		{"empty", "", "", "record a.yaml: is empty"},
		{"no spec", "", "epair_ordinal: 3\n", "record a.yaml: line 1: spec: is missing"},
		{"two documents", "spec:", "deleting: true\n---\nspec:", "record a.yaml: "},
		{"unknown field", "epair_ordinal: ", "deletingg: true\nepair_ordinal: ", "deletingg: unknown key, is deleting meant?"},
		{"unknown field of the spec", "bridge:", "brigde:", "spec.spec.network.brigde: unknown key, is bridge meant?"},
		{"of a newer version", "epair_ordinal: ", "version: 2\nepair_ordinal: ", `record a.yaml: a newer version of Keel wrote it (version "2"): start that one`},
		{"another jail's", "name: a\n", "name: c\n", `record a.yaml: holds the jail "c", which does not match the file name`},
		{"invalid", "cpu: \"1.5\"", "cpu: lots", `spec.resources.cpu: "lots" is not a decimal number`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newFixture(t)
			b.up("a", nil)
			b.up("b", at("10.0.60.9/24"))
			good, broken := b.read("a.yaml"), tt.next
			if tt.old != "" {
				broken = strings.Replace(good, tt.old, tt.next, 1)
			}
			b.write("a.yaml", broken)
			b.start()
			b.do(b.machine.MarkExited(t.Context(), "keel-a", 1))
			b.do(b.machine.MarkExited(t.Context(), "keel-b", 1))
			for _, err := range []error{b.manager.Record(t.Context(), spec("a", nil)), b.manager.RecordDelete(t.Context(), "a")} {
				if !errors.Is(err, jail.ErrUnreadable) {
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
			b.equal("record", b.read("a.yaml"), broken)

			b.write("a.yaml", good)
			b.pass(5 * time.Second)
			b.ok("a")
			b.running("a", true)
		})
	}
}

func TestStore_movedAway(t *testing.T) {
	b := newFixture(t)
	b.up("a", nil)
	b.write("a.yaml", "{")
	b.start()
	file := filepath.Join(b.dir, "a.yaml")
	b.do(os.Remove(file))
	b.do(os.Symlink("elsewhere.yaml", file))
	b.pass(5 * time.Second)
	b.fails("a", "record a.yaml: is a symlink, and its target is missing")
	b.do(os.Remove(file))
	b.pass(5 * time.Second)
	b.equal("status", len(b.manager.Status()), 0)
	b.running("a", true)
	b.do(b.manager.Record(t.Context(), spec("b", nil)))
	b.pass(0)
	b.fails("b", "keel-a has the address 10.0.60.5/24, and Keel does not manage that jail")
}

// FuzzRecord: an accepted record is valid, and stays the same when saved and read
// again.
func FuzzRecord(f *testing.F) {
	text, err := yaml.Marshal(&jail.Record{Spec: spec("a", nil), EpairOrdinal: 7, Deleting: true})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add(append(text, "volumes: []\nran: []\n"...))
	f.Add([]byte("spec: &x {spec: *x}\nepair_ordinal: 1"))
	f.Add([]byte("spec: !!binary aGk=\n---"))
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := jail.ParseRecord(data, "a")
		if err != nil {
			return
		}
		if r.Spec.Metadata.Name != "a" || r.Spec.Validate() != nil {
			t.Fatalf("read as %+v", r)
		}
		text, err := yaml.Marshal(&r)
		if err != nil {
			t.Fatal(err)
		}
		again, err := jail.ParseRecord(text, "a")
		if diff := cmp.Diff(r, again, cmpopts.EquateEmpty()); err != nil || diff != "" {
			t.Fatal(err, diff)
		}
	})
}
