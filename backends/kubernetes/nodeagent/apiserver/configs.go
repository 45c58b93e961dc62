package apiserver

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
	Known
	Name     string
	Created  time.Time
	Document v1alpha1.Document // validated like a document in a file
	// Ignored names the fields that this version does not know, because the API server
	// has a CRD of another version.
	Ignored []string
}

// configs is the store of the watch on NodeConfigs. After Take it keeps only what is
// needed to detect changes, not the specs.
type configs struct {
	node    string
	changed func()

	mu      sync.Mutex
	known   map[string]*record
	changes map[string]NodeConfig // not taken yet
	gone    map[string]bool       // not taken yet
	synced  bool
}

// A record is what stays in memory of a NodeConfig.
type record struct {
	Known
	content [32]byte // digest of the spec and v1alpha1.SensitiveAnnotation
}

func newConfigs(node string, changed func()) *configs {
	return &configs{node: node, changed: changed, known: map[string]*record{}, changes: map[string]NodeConfig{}, gone: map[string]bool{}}
}

// take returns the changes since the last call.
func (s *configs) take() (changes []NodeConfig, gone []string, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.changes {
		changes = append(changes, c)
	}
	for name := range s.gone {
		gone = append(gone, name)
	}
	clear(s.changes)
	clear(s.gone)
	return changes, gone, s.synced
}

func (s *configs) get(name string) (Known, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.known[name]
	if r == nil {
		return Known{}, false
	}
	return r.Known, true
}

// lacks reports whether it is certain that no NodeConfig has that name.
func (s *configs) lacks(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced && s.known[name] == nil
}

// Transformer makes objects small as soon as they are read.
func (s *configs) Transformer() cache.TransformFunc {
	return func(v any) (any, error) {
		if o, ok := v.(*object); ok {
			o.slim(s.node)
		}
		return v, nil
	}
}

// Add stores an object that is new or changed. Only a different spec, UID or
// v1alpha1.SensitiveAnnotation counts as a change, not other metadata and statuses.
func (s *configs) Add(v any) error {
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
func (s *configs) Update(v any) error { return s.Add(v) }

// Delete records that a NodeConfig was deleted.
func (s *configs) Delete(v any) error {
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
func (s *configs) Replace(list []any, _ string) error {
	s.mu.Lock()
	there := make(map[string]bool, len(list))
	for _, v := range list {
		if o, ok := v.(*object); ok {
			there[o.Name] = true
			s.put(o)
		}
	}
	for name := range s.known {
		if !there[name] {
			s.drop(name)
		}
	}
	s.synced = true
	s.mu.Unlock()
	s.changed()
	return nil
}

// Resync does nothing.
func (s *configs) Resync() error { return nil }

func (s *configs) drop(name string) {
	delete(s.known, name)
	delete(s.changes, name)
	s.gone[name] = true
}

// put stores an object and reports whether it is new or changed.
func (s *configs) put(o *object) (changes bool) {
	o.slim(s.node)
	mark, marked := o.Annotations[v1alpha1.SensitiveAnnotation]
	r := record{content: sha256.Sum256(fmt.Appendf(nil, "%t %q %s", marked, mark, o.Spec)), Known: Known{
		UID: o.UID, ResourceVersion: o.ResourceVersion, Generation: o.Generation,
		Observed: o.Status.ObservedGeneration, Own: o.own(s.node), Size: o.bytes,
	}}
	before := s.known[o.Name]
	s.known[o.Name] = &r
	if before != nil && before.UID == r.UID && before.Generation == r.Generation && before.content == r.content {
		return false
	}
	doc, ignored := o.document()
	s.changes[o.Name] = NodeConfig{Known: r.Known, Name: o.Name, Created: o.CreationTimestamp.Time, Document: doc, Ignored: ignored}
	delete(s.gone, o.Name)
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

// slim removes what this node does not need. A second call changes nothing.
func (o *object) slim(node string) {
	if o.bytes == 0 {
		o.bytes = o.size()
	}
	o.ManagedFields = nil
	if own := o.own(node); own == nil {
		o.Status.Nodes = nil
	} else if data, err := json.Marshal(map[string]any{node: own}); err == nil {
		o.Status.Nodes = data
	}
}

// own returns this node's entry of the status without decoding the others. An
// unreadable entry counts as missing and will be overwritten.
func (o *object) own(node string) *v1alpha1.NodeStatus {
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

// A Known is what the watch last reported about a NodeConfig, except its spec.
type Known struct {
	UID             types.UID
	ResourceVersion string
	Generation      int64
	Observed        int64                // status.observedGeneration
	Own             *v1alpha1.NodeStatus // this node's entry of status.nodes; nil: none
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
