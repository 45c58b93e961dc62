package kube

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// newObject returns a NodeConfig as the API server sends it.
func newObject(t *testing.T, name, spec, nodes string, edit func(*object)) *object {
	t.Helper()
	o := &object{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u1", ResourceVersion: "10", Generation: 1}, Spec: json.RawMessage(spec)}
	o.Status.Nodes = json.RawMessage(nodes)
	if edit != nil {
		edit(o)
	}
	return o
}

const motd = `{"type":"file","params":{"path":"/etc/motd","content":"x\n"}}`

func TestConfigs_whatChanged(t *testing.T) {
	tests := []struct {
		name string
		next func(*testing.T) *object
		want bool
	}{
		{"the same again", func(t *testing.T) *object { return newObject(t, "a", motd, "", nil) }, false},
		{"the status of this node", func(t *testing.T) *object {
			return newObject(t, "a", motd, `{"n1":{"lastResult":"success"}}`, nil)
		}, false},
		{"the status of another node", func(t *testing.T) *object {
			return newObject(t, "a", motd, `{"n2":{"lastResult":"error"}}`, nil)
		}, false},
		{"the summary of the controller", func(t *testing.T) *object {
			o := newObject(t, "a", motd, "", func(o *object) { o.ResourceVersion = "11" })
			if err := json.Unmarshal([]byte(`{"status":{"counts":{"matched":2,"ready":1,"failed":1,"pending":0},"conditions":[{"type":"Ready","status":"False"}]}}`), o); err != nil {
				t.Fatal(err)
			}
			return o
		}, false},
		{"metadata", func(t *testing.T) *object {
			return newObject(t, "a", motd, "", func(o *object) { o.Labels = map[string]string{"a": "b"}; o.ResourceVersion = "11" })
		}, false},
		{"marked as sensitive", func(t *testing.T) *object {
			return newObject(t, "a", motd, "", func(o *object) { o.Annotations = map[string]string{v1alpha1.SensitiveAnnotation: "true"} })
		}, true},
		{"another annotation", func(t *testing.T) *object {
			return newObject(t, "a", motd, "", func(o *object) { o.Annotations = map[string]string{"a": "b"} })
		}, false},
		{"another generation", func(t *testing.T) *object {
			return newObject(t, "a", motd, "", func(o *object) { o.Generation = 2 })
		}, true},
		{"another spec of one generation", func(t *testing.T) *object {
			return newObject(t, "a", strings.Replace(motd, "x", "y", 1), "", nil)
		}, true},
		{"deleted and recreated", func(t *testing.T) *object {
			return newObject(t, "a", motd, "", func(o *object) { o.UID = "u2" })
		}, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			woken := 0
			s := newConfigStore("n1", func() { woken++ })
			if err := s.Replace([]any{newObject(t, "a", motd, "", nil)}, "10"); err != nil {
				t.Fatal(err)
			}
			if changes, _, synced := s.drain(); len(changes) != 1 || !synced {
				t.Fatalf("at first %d are changes, synced %v", len(changes), synced)
			}
			woken = 0
			if err := s.Update(tt.next(t)); err != nil {
				t.Fatal(err)
			}
			changes, deleted, _ := s.drain()
			if got := len(changes) == 1; got != tt.want || len(deleted) != 0 || (woken > 0) != tt.want {
				t.Errorf("changes %v, woken %d times, want %v; gone %v", got, woken, tt.want, deleted)
			}
		})
	}
}

// Objects that are missing from a relist count as deleted.
func TestConfigs_replace(t *testing.T) {
	s := newConfigStore("n1", func() {})
	if err := s.Replace([]any{newObject(t, "a", motd, "", nil), newObject(t, "b", motd, "", nil)}, "10"); err != nil {
		t.Fatal(err)
	}
	s.drain()
	if err := s.Replace([]any{newObject(t, "b", motd, "", nil), newObject(t, "c", motd, "", nil)}, "20"); err != nil {
		t.Fatal(err)
	}
	changes, deleted, _ := s.drain()
	if len(changes) != 1 || changes[0].Name != "c" || !slices.Equal(deleted, []string{"a"}) {
		t.Errorf("changes %v, gone %v", changes, deleted)
	}
	if _, existing := s.get("a"); existing {
		t.Error("a is still known")
	}
}

// A NodeConfig that is deleted and recreated between two calls counts as changed, not
// as deleted.
func TestConfigs_recreated(t *testing.T) {
	s := newConfigStore("n1", func() {})
	for _, do := range []func(any) error{s.Add, s.Delete, s.Add} {
		if err := do(newObject(t, "a", motd, "", nil)); err != nil {
			t.Fatal(err)
		}
	}
	if changes, deleted, _ := s.drain(); len(changes) != 1 || len(deleted) != 0 {
		t.Errorf("changes %v, gone %v", changes, deleted)
	}
	if err := s.Delete(newObject(t, "a", motd, "", nil)); err != nil {
		t.Fatal(err)
	}
	if changes, deleted, _ := s.drain(); len(changes) != 0 || len(deleted) != 1 {
		t.Errorf("changes %v, gone %v", changes, deleted)
	}
}

func TestObject_document(t *testing.T) {
	tests := []struct {
		name, spec string
		wantErr    string // substring, or empty for success
	}{
		{"sound", motd, ""},
		{"of a newer version", `{"type":"file","params":{"path":"/x"},"later":{"a":1},"secrets":[{"namespace":"a","name":"b","as":"c","new":true}]}`,
			"spec.later, spec.secrets[0].new: not supported by this agent; upgrade"},
		{"against the rules", `{"type":"file","interval":"1s","services":["a b"]}`, "spec.services[0]: "},
		{"without a type", `{}`, "spec.type: "},
		{"of another shape", `{"type":["file"]}`, "spec: "},
		{"nothing", ``, "spec: "},
		{"any text", `{"type":"file","params":{"path":"/x","content":"a: b\n\u2028\u0000\ttab \ud83d\ude00 {{ .Node.Name }} # no comment"}}`, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			created := metav1.NewTime(time.Unix(1000, 0))
			o := newObject(t, "a", tt.spec, "", func(o *object) { o.CreationTimestamp = created; o.Generation = 7 })
			doc := o.document()
			switch {
			case tt.wantErr == "" && doc.Err != nil:
				t.Errorf("refused: %v", doc.Err)
			case tt.wantErr != "" && (doc.Err == nil || !strings.HasPrefix(doc.Err.Error(), tt.wantErr)):
				t.Errorf("error %v, want %s…", doc.Err, tt.wantErr)
			}
			if nc := doc.NodeConfig; nc.Name != "a" || nc.Generation != 7 || !nc.CreationTimestamp.Equal(&created) {
				t.Errorf("metadata %+v", nc.ObjectMeta)
			}
			var want v1alpha1.NodeConfigSpec
			if err := json.Unmarshal(o.Spec, &want); err != nil || doc.Err != nil {
				return
			}
			if diff := cmp.Diff(want, doc.NodeConfig.Spec); diff != "" {
				t.Errorf("spec (-want +got):\n%s", diff)
			}
		})
	}
}

func TestObject_slim(t *testing.T) {
	nodes := `{"n2":{"message":"\"n1\": {","lastResult":"success"},"n1":{"lastResult":"error","message":"m"},"n3":{}}`
	o := newObject(t, "a", motd, nodes, func(o *object) {
		o.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(`{"f:spec":{}}`)}}
	})
	want := len(motd) + len(nodes) + len(`{"f:spec":{}}`)
	for range 2 {
		o.trim("n1")
		if o.bytes != want || len(o.ManagedFields) != 0 || strings.Contains(string(o.Status.Nodes), "n2") {
			t.Errorf("%d bytes, want %d; left %s and %v", o.bytes, want, o.Status.Nodes, o.ManagedFields)
		}
	}
	if own := o.nodeStatus("n1"); own == nil || own.LastResult != v1alpha1.Error || own.Message != "m" {
		t.Errorf("own entry %+v", own)
	}
	for name, nodes := range map[string]string{
		"of others": `{"n2":{}}`, "only named in a message": `{"n2":{"message":"\"n1\""}}`, "broken": `{"n1":{"lastRunTime":3}}`, "no object": `["n1"]`, "none": ``,
	} {
		if own := newObject(t, "a", motd, nodes, nil).nodeStatus("n1"); own != nil {
			t.Errorf("%s: own entry %+v", name, own)
		}
	}
}

func TestAbsent_onlyOnceSynced(t *testing.T) {
	for _, synced := range []bool{false, true} {
		if got := (&configStore{synced: synced}).absent("a"); got != synced {
			t.Errorf("synced %t: got %t", synced, got)
		}
	}
}
