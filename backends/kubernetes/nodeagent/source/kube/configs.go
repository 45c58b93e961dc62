package kube

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	kjson "sigs.k8s.io/json"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A NodeConfig is a new or changed NodeConfig.
type NodeConfig struct {
	Metadata
	Name     string
	Created  time.Time
	Document v1alpha1.Document // validated like a document in a file
	// Ignored names the fields that this version does not know, because the API server
	// has a CRD of another version.
	Ignored []string
}

// configStore is the store of the watch on NodeConfigs. After Take it keeps only what is
// needed to detect changes, not the specs.
type configStore struct {
	node    string
	changed func()

	mu      sync.Mutex
	known   map[string]*record
	changes map[string]NodeConfig // not taken yet
	deleted map[string]bool       // not taken yet
	synced  bool
}

// A record is what stays in memory of a NodeConfig.
type record struct {
	Metadata
	content [32]byte // digest of the spec and v1alpha1.SensitiveAnnotation
}

func newConfigStore(node string, changed func()) *configStore {
	return &configStore{node: node, changed: changed, known: map[string]*record{}, changes: map[string]NodeConfig{}, deleted: map[string]bool{}}
}

// drain returns the changes since the last call.
func (s *configStore) drain() (changes []NodeConfig, deleted []string, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.changes {
		changes = append(changes, c)
	}
	for name := range s.deleted {
		deleted = append(deleted, name)
	}
	clear(s.changes)
	clear(s.deleted)
	return changes, deleted, s.synced
}

func (s *configStore) get(name string) (Metadata, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.known[name]
	if r == nil {
		return Metadata{}, false
	}
	return r.Metadata, true
}

// lacks reports whether it is certain that no NodeConfig has that name.
func (s *configStore) lacks(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced && s.known[name] == nil
}

// Transformer makes objects small as soon as they are read.
func (s *configStore) Transformer() cache.TransformFunc {
	return func(v any) (any, error) {
		if o, ok := v.(*object); ok {
			o.trim(s.node)
		}
		return v, nil
	}
}

// Add stores an object that is new or changed. Only a different spec, UID or
// v1alpha1.SensitiveAnnotation counts as a change, not other metadata and statuses.
func (s *configStore) Add(v any) error {
	o, ok := v.(*object)
	if !ok {
		return fmt.Errorf("a %T came for a NodeConfig", v)
	}
	s.mu.Lock()
	changes := s.put(o)
	s.mu.Unlock()
	if changes {
		s.changed()
	}
	return nil
}

// Update is Add.
func (s *configStore) Update(v any) error { return s.Add(v) }

// Delete records that a NodeConfig was deleted.
func (s *configStore) Delete(v any) error {
	o, ok := v.(*object)
	if !ok {
		return fmt.Errorf("a %T came for a NodeConfig that is gone", v)
	}
	s.mu.Lock()
	s.drop(o.Name)
	s.mu.Unlock()
	s.changed()
	return nil
}

// Replace stores a complete list, as at the start and after a broken watch.
func (s *configStore) Replace(list []any, _ string) error {
	s.mu.Lock()
	existing := make(map[string]bool, len(list))
	for _, v := range list {
		if o, ok := v.(*object); ok {
			existing[o.Name] = true
			s.put(o)
		}
	}
	for name := range s.known {
		if !existing[name] {
			s.drop(name)
		}
	}
	s.synced = true
	s.mu.Unlock()
	s.changed()
	return nil
}

// Resync does nothing.
func (s *configStore) Resync() error { return nil }

func (s *configStore) drop(name string) {
	delete(s.known, name)
	delete(s.changes, name)
	s.deleted[name] = true
}

// put stores an object and reports whether it is new or changed.
func (s *configStore) put(o *object) (changes bool) {
	o.trim(s.node)
	mark, marked := o.Annotations[v1alpha1.SensitiveAnnotation]
	r := record{content: sha256.Sum256(fmt.Appendf(nil, "%t %q %s", marked, mark, o.Spec)), Metadata: Metadata{
		UID: o.UID, ResourceVersion: o.ResourceVersion, Generation: o.Generation,
		Observed: o.Status.ObservedGeneration, Status: o.nodeStatus(s.node), Size: o.bytes,
	}}
	before := s.known[o.Name]
	s.known[o.Name] = &r
	if before != nil && before.UID == r.UID && before.Generation == r.Generation && before.content == r.content {
		return false
	}
	doc, ignored := o.document()
	s.changes[o.Name] = NodeConfig{Metadata: r.Metadata, Name: o.Name, Created: o.CreationTimestamp.Time, Document: doc, Ignored: ignored}
	delete(s.deleted, o.Name)
	return true
}

// document validates an object by the rules for a file. Unknown fields are removed and
// returned in ignored. In a file they would be an error, but here a newer version may
// have written them.
func (o *object) document() (doc v1alpha1.Document, ignored []string) {
	var spec v1alpha1.NodeConfigSpec
	strict, err := kjson.UnmarshalStrict(o.Spec, &spec)
	for _, e := range strict {
		if field := (kjson.FieldError)(nil); errors.As(e, &field) {
			ignored = append(ignored, "spec."+field.FieldPath())
		}
	}
	slices.Sort(ignored)
	doc.NodeConfig = &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{
		Name: o.Name, Generation: o.Generation, CreationTimestamp: o.CreationTimestamp, Annotations: o.Annotations,
	}}
	if err != nil {
		doc.Err = fmt.Errorf("spec: %w", err)
		return doc, ignored
	}
	doc.NodeConfig.Spec = spec
	doc.Err = doc.NodeConfig.Validate().Err()
	return doc, ignored
}

// trim removes what this node does not need. A second call changes nothing.
func (o *object) trim(node string) {
	if o.bytes == 0 {
		o.bytes = o.size()
	}
	o.ManagedFields = nil
	if own := o.nodeStatus(node); own == nil {
		o.Status.Nodes = nil
	} else if data, err := json.Marshal(map[string]any{node: own}); err == nil {
		o.Status.Nodes = data
	}
}

// nodeStatus returns this node's entry of the status without decoding the others. An
// unreadable entry counts as missing and will be overwritten.
func (o *object) nodeStatus(node string) *v1alpha1.NodeStatus {
	if !bytes.Contains(o.Status.Nodes, []byte(`"`+node+`"`)) {
		return nil
	}
	dec := json.NewDecoder(bytes.NewReader(o.Status.Nodes))
	if _, err := dec.Token(); err != nil {
		return nil
	}
	for dec.More() {
		key, err := dec.Token()
		if err != nil {
			return nil
		}
		if key == node {
			s := new(v1alpha1.NodeStatus)
			if dec.Decode(s) != nil {
				return nil
			}
			return s
		}
		if dec.Decode(new(json.RawMessage)) != nil {
			return nil
		}
	}
	return nil
}

// A Metadata is what the watch last reported about a NodeConfig, except its spec.
type Metadata struct {
	UID             types.UID
	ResourceVersion string
	Generation      int64
	Observed        int64                // status.observedGeneration
	Status          *v1alpha1.NodeStatus // this node's entry of status.nodes; nil: none
	Size            int                  // approximate size in bytes on the API server
}

// An object is a NodeConfig as received, with the large parts not decoded: of a status
// written by thousands of nodes an agent needs one entry.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec   json.RawMessage `json:"spec"`
	Status struct {
		ObservedGeneration int64           `json:"observedGeneration"`
		Nodes              json.RawMessage `json:"nodes"`
	} `json:"status"`

	bytes int // approximate size in bytes on the API server; 0: not computed
}

// DeepCopyObject shares the raw parts, which never change.
func (o *object) DeepCopyObject() runtime.Object {
	c := *o
	o.DeepCopyInto(&c.ObjectMeta)
	return &c
}

// size returns the approximate size on the API server.
func (o *object) size() int {
	size := len(o.Spec) + len(o.Status.Nodes)
	for _, f := range o.ManagedFields {
		if f.FieldsV1 != nil {
			size += len(f.FieldsV1.GetRawBytes())
		}
	}
	return size
}
