package v1alpha1

import (
	"reflect"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/document"
)

// A Document is one parsed document of a file: a NodeConfig, or a ConfigMap or Secret with data for templates.
// +kubebuilder:object:generate=false
type Document struct {
	// NodeConfig holds the valid parts of a NodeConfig document. If Err is set, use only its name. NodeConfig is nil if
	// Data is set.
	NodeConfig *NodeConfig
	// Data holds the valid parts of a ConfigMap or Secret document.
	Data *Data
	// Err joins all errors in the document, one line each.
	Err error
	// Value is the parsed source, with which callers add line numbers to errors that they find later. It is nil for
	// objects from an API server.
	Value *document.Value
}

// Parse reads a file of NodeConfigs, ConfigMaps and Secrets: one or more YAML documents, or JSON. Like document.Read,
// it returns either all documents or an error. Problems within one document are in that Document's Err.
func Parse(file []byte) ([]Document, error) {
	values, err := document.Read(file)
	if err != nil {
		return nil, err
	}

	var docs []Document
	for _, v := range values {
		docs = append(docs, Read(v))
	}

	return docs, nil
}

// Read decodes and validates one document. Unknown keys, repeated keys, values of the wrong type and invalid values are
// all reported in the result's Err, each with its line and field.
func Read(v *document.Value) Document {
	kind := v.Get("kind")
	switch {
	case kind == nil, !kind.IsString(): // decoding it as a NodeConfig reports that
	case kind.Text == ConfigMapKind, kind.Text == SecretKind:
		data, problems := readData(v, kind.Text)
		return Document{Data: data, Err: problems.Err()}
	case kind.Text != Kind:
		var problems document.Problems
		problems.Add(document.Path{"kind"}, "must be %s, %s or %s, not %s",
			Kind, ConfigMapKind, SecretKind, document.Quote(kind.Text))
		return Document{NodeConfig: new(NodeConfig), Err: v.Locate(nil, problems).Err()}
	}

	f := new(file[NodeConfigSpec])
	problems := document.Decoder{Scalars: scalars()}.Decode(v, f)
	nc := &NodeConfig{TypeMeta: f.typeMeta(), ObjectMeta: f.Metadata.objectMeta(), Spec: f.Spec}
	problems = v.Locate(problems, f.validate(Kind, nc.Validate()))

	if len(problems) > 0 && CheckName(nc.Name) != nil { // callers use the name in file paths
		nc.Name = ""
	}

	return Document{NodeConfig: nc, Err: problems.Err(), Value: v}
}

// A file is the top-level structure of a Kubernetes object in a YAML file, with a spec of type
// Spec. A status is accepted and ignored, so that the output of `kubectl get -o yaml` can be read.
type file[Spec any] struct {
	APIVersion string           `json:"apiVersion"`
	Kind       string           `json:"kind"`
	Metadata   metadataFile     `json:"metadata"`
	Spec       Spec             `json:"spec"`
	Status     document.Ignored `json:"status,omitempty"`
}

func (f *file[_]) typeMeta() metav1.TypeMeta {
	return metav1.TypeMeta{APIVersion: f.APIVersion, Kind: f.Kind}
}

// validate checks apiVersion and kind. It appends any problems to the given list, and returns that list.
func (f *file[_]) validate(kind string, problems document.Problems) document.Problems {
	if f.APIVersion != GroupVersion.String() {
		problems.Add(document.Path{"apiVersion"}, "must be %s", GroupVersion)
	}
	if f.Kind != kind {
		problems.Add(document.Path{"kind"}, "must be %s", kind)
	}

	return problems
}

type metadataFile struct {
	Name              string            `json:"name"`
	Namespace         document.Ignored  `json:"namespace,omitempty"` // kustomize adds one, and the API server drops it
	Labels            map[string]string `json:"labels,omitempty"`
	Annotations       map[string]string `json:"annotations,omitempty"`
	CreationTimestamp metav1.Time       `json:"creationTimestamp,omitempty"`
	Generation        int64             `json:"generation,omitempty"`
	ResourceVersion   string            `json:"resourceVersion,omitempty"`
	UID               types.UID         `json:"uid,omitempty"`
	serverMetadata    `json:",inline"`
}

// serverMetadata holds the metadata fields that an API server adds. They are accepted and ignored.
type serverMetadata struct {
	OwnerReferences            document.Ignored `json:"ownerReferences,omitempty"`
	Finalizers                 document.Ignored `json:"finalizers,omitempty"`
	ManagedFields              document.Ignored `json:"managedFields,omitempty"`
	GenerateName               document.Ignored `json:"generateName,omitempty"`
	SelfLink                   document.Ignored `json:"selfLink,omitempty"`
	DeletionTimestamp          document.Ignored `json:"deletionTimestamp,omitempty"`
	DeletionGracePeriodSeconds document.Ignored `json:"deletionGracePeriodSeconds,omitempty"`
}

func (m *metadataFile) objectMeta() metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name:              m.Name,
		Labels:            m.Labels,
		Annotations:       m.Annotations,
		CreationTimestamp: m.CreationTimestamp,
		Generation:        m.Generation,
		ResourceVersion:   m.ResourceVersion,
		UID:               m.UID,
	}
}

// scalars returns decoders for Kubernetes types that are encoded as strings.
func scalars() map[reflect.Type]document.ScalarType {
	return map[reflect.Type]document.ScalarType{
		reflect.TypeFor[metav1.Time](): {
			Must: "must be a time like 2026-10-15T12:00:00Z",
			Parse: func(text string) (any, error) {
				t, err := time.Parse(time.RFC3339, text)
				return metav1.Time{Time: t}, err
			},
		},
		reflect.TypeFor[metav1.Duration](): {
			Must: "must be a duration from 10s to 8760h, like 30s, 10m or 1h30m",
			Parse: func(text string) (any, error) {
				d, err := time.ParseDuration(text)
				return metav1.Duration{Duration: d}, err
			},
		},
	}
}
