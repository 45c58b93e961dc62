package v1alpha1

import (
	"encoding/base64"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/document"
)

// Data is a ConfigMap or Secret, reduced to the identity and the values that templates need.
// +kubebuilder:object:generate=false
type Data struct {
	Kind            string // ConfigMapKind or SecretKind
	Namespace       string
	Name            string
	UID             types.UID
	ResourceVersion string
	Values          map[string]string // arbitrary bytes
}

// Key identifies the object as "Kind namespace/name".
func (d *Data) Key() string { return d.Kind + " " + d.Namespace + "/" + d.Name }

// Key returns the key of the referenced object. The kind must be ConfigMapKind or SecretKind.
func (r DataRef) Key(kind string) string {
	return (&Data{Kind: kind, Namespace: r.Namespace, Name: r.Name}).Key()
}

// A dataFile holds the fields that ConfigMaps and Secrets in files have in common. The parser accepts what the API
// server accepts, except that it rejects unknown keys, which the server ignores.
type dataFile struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Metadata   dataMetadata `json:"metadata"`
	Immutable  bool         `json:"immutable,omitempty"`
}

// dataMetadata is the metadata of a dataFile. It also accepts the fields that `kubectl get -o yaml` prints.
type dataMetadata struct {
	Name              string           `json:"name"`
	Namespace         string           `json:"namespace,omitempty"`
	UID               types.UID        `json:"uid,omitempty"`
	ResourceVersion   string           `json:"resourceVersion,omitempty"`
	Labels            document.Ignored `json:"labels,omitempty"`
	Annotations       document.Ignored `json:"annotations,omitempty"`
	CreationTimestamp document.Ignored `json:"creationTimestamp,omitempty"`
	Generation        document.Ignored `json:"generation,omitempty"`
	serverMetadata    `json:",inline"`
}

type configMapFile struct {
	dataFile   `json:",inline"`
	Data       map[string]string `json:"data,omitempty"`
	BinaryData map[string]string `json:"binaryData,omitempty"`
}

type secretFile struct {
	dataFile   `json:",inline"`
	Type       string            `json:"type,omitempty"`
	Data       map[string]string `json:"data,omitempty"`
	StringData map[string]string `json:"stringData,omitempty"`
}

// readData reads and validates a ConfigMap or Secret.
func readData(v *document.Value, kind string) (*Data, document.Problems) {
	d := dataReader{Data: &Data{Kind: kind, Namespace: metav1.NamespaceDefault, Values: map[string]string{}}}
	var read document.Problems
	if kind == SecretKind {
		var f secretFile
		read = document.Decoder{Secret: true}.Decode(v, &f)
		d.metadata(f.dataFile)
		d.values("data", f.Data, true)
		d.values("stringData", f.StringData, false) // takes precedence over data
	} else {
		var f configMapFile
		read = document.Decoder{}.Decode(v, &f)
		d.metadata(f.dataFile)
		d.values("data", f.Data, false)

		for key := range f.BinaryData {
			if _, exists := f.Data[key]; exists {
				d.problems.Add(document.Path{"binaryData", key}, "is in data too: remove one of the two keys")
			}
		}

		d.values("binaryData", f.BinaryData, true)
	}

	return d.Data, v.Locate(read, d.problems)
}

// A dataReader fills a Data and collects problems.
type dataReader struct {
	*Data
	problems document.Problems
}

func (d *dataReader) metadata(f dataFile) {
	m := f.Metadata
	d.UID = m.UID
	d.ResourceVersion = m.ResourceVersion

	if f.APIVersion != "v1" {
		d.problems.Add(document.Path{"apiVersion"}, "must be v1")
	}

	at := document.Path{"metadata", "name"}
	switch {
	case CheckName(m.Name) == nil:
		d.Name = m.Name
	case d.Kind == SecretKind:
		d.problems.Add(at, "is not a valid name: use lower case letters, digits, '-' and '.', at most 253 characters")
	default:
		d.problems.Check(at, CheckName(m.Name))
	}

	if m.Namespace == "" {
		return
	}

	d.Namespace = m.Namespace

	if len(validation.IsDNS1123Label(m.Namespace)) > 0 {
		d.problems.Add(document.Path{"metadata", "namespace"},
			"is not a valid namespace: use lower case letters, digits and '-', at most 63 characters")
	}
}

// values copies the entries of the named field, such as "data", to d.Values. If the encoded argument is true, it
// decodes them from base64.
func (d *dataReader) values(name string, values map[string]string, encoded bool) {
	for key, value := range values {
		at := document.Path{name, key}
		if len(validation.IsConfigMapKey(key)) > 0 {
			if d.Kind == SecretKind { // an invalid key may be a misplaced secret value
				at = document.Path{name}
			}

			d.problems.Add(at, "is not a valid key: use letters, digits, '-', '_' and '.', at most 253 characters")
			continue
		}

		if encoded {
			b, err := base64.StdEncoding.DecodeString(value) // ignores line breaks
			if err != nil {
				d.problems.Add(at, "must be base64, with the standard alphabet and padding")
			}

			value = string(b)
		}

		d.Values[key] = value
	}
}
