package nodeconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/template"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// A DataDocument is a ConfigMap or Secret from a document. If the document is invalid, Err is
// set and Data is the last valid content, if known.
type DataDocument struct {
	source string // of the document, for messages
	Data   *v1alpha1.Data
	Valid  bool         // Data is valid
	Sum    drift.Secret // of the values; only in memory
	Err    error
}

// NewDataDocument reads the ConfigMap or Secret of a document.
func NewDataDocument(source string, doc v1alpha1.Document) *DataDocument {
	d := &DataDocument{source: source, Data: doc.Data, Valid: doc.Err == nil, Err: doc.Err}
	d.Sum = drift.NewSecret(packed(doc.Data.Values))
	return d
}

// Named reports whether the document contains the object's name.
func (d *DataDocument) Named() bool { return d.Data.Name != "" }

// Same reports whether two data have equal content.
func (d *DataDocument) Same(other *DataDocument) bool {
	return d.source == other.source && d.Data.Key() == other.Data.Key() && d.Valid == other.Valid && d.Sum == other.Sum &&
		d.Data.UID == other.Data.UID && d.Data.ResourceVersion == other.Data.ResourceVersion && ErrorText(d.Err) == ErrorText(other.Err)
}

// SourceErr returns Err with the name of the document.
func (d *DataDocument) SourceErr() error { return &report.DocumentError{Source: d.source, Err: d.Err} }

// A Dataset finds ConfigMaps and Secrets by their titles.
type Dataset map[string][]*DataDocument

// Index returns the Dataset of data. Entries may be nil. Those without a name have the
// title "".
func Index(data []*DataDocument) Dataset {
	set := Dataset{}
	for _, d := range data {
		switch {
		case d == nil:
		case !d.Named():
			set[""] = append(set[""], d)
		default:
			set[d.Data.Key()] = append(set[d.Data.Key()], d)
		}
	}
	return set
}

// markDuplicates sets an error on every datum that is in more than one document.
func (s Dataset) markDuplicates() {
	for key := range s {
		if _, err := s.Find(key); len(s[key]) > 1 && key != "" {
			for _, d := range s[key] {
				d.Err = errors.Join(d.Err, err)
			}
		}
	}
}

// Find returns a ConfigMap or Secret, or nil if no document has it. An error means that
// it exists but is invalid.
func (s Dataset) Find(key string) (*v1alpha1.Data, error) {
	found := s[key]
	switch {
	case len(found) == 0:
		return nil, nil
	case len(found) > 1:
		return nil, fmt.Errorf("%s is in %s and in %s: remove one", key, found[0].source, found[1].source)
	case !found[0].Valid:
		return nil, fmt.Errorf("%s is invalid: %w", key, found[0].SourceErr())
	}
	return found[0].Data, nil
}

// FindIn is Find where some documents could not be read, or unread is nil. A ConfigMap or
// Secret that no other document has may be in them, so that is an error.
func (s Dataset) FindIn(key string, readErr error) (*v1alpha1.Data, error) {
	data, err := s.Find(key)
	if data != nil || err != nil {
		return data, err
	}
	if nameless := s[""]; readErr == nil && len(nameless) > 0 {
		readErr = nameless[0].SourceErr()
	}
	if readErr != nil {
		err = fmt.Errorf("%s is in no document that can be read, and may be in another: %w", key, readErr)
	}
	return nil, err
}

// A referencedData is the data that a NodeConfig references, and what identifies its content.
type referencedData struct {
	configMaps, secrets []template.Object
	// digest covers the content of ConfigMaps, and the UID and resourceVersion of
	// Secrets. It is stored, so it never covers content of Secrets.
	digest string
	// sum covers the content of Secrets without a resourceVersion. It stays in memory.
	sum drift.Secret
}

// collect returns the data that a NodeConfig references. The error names everything
// that is missing and not optional.
func collect(spec v1alpha1.NodeConfigSpec, find func(key string) (*v1alpha1.Data, error)) (r referencedData, err error) {
	var errs []error
	sum := sha256.New()
	var contents []byte
	take := func(field, kind string, refs []v1alpha1.DataRef) (objects []template.Object) {
		for i, ref := range refs {
			o := template.Object{As: ref.As, Title: ref.Key(kind)}
			data, err := find(o.Title)
			if data == nil && err == nil && !ref.Optional {
				err = fmt.Errorf("%s is not there", o.Title)
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("spec.%s[%d]: %w", field, i, err))
				continue
			}
			sum.Write(packed([]string{o.Title, ref.As}))
			if o.Absent = data == nil; !o.Absent {
				o.Values = data.Values
				if kind == v1alpha1.SecretKind {
					sum.Write(packed([]string{string(data.UID), data.ResourceVersion}))
					contents = append(append(contents, o.Title...), packed(data.Values)...)
				} else {
					sum.Write(packed(data.Values))
				}
			}
			objects = append(objects, o)
		}
		return objects
	}
	r.configMaps = take("configMaps", v1alpha1.ConfigMapKind, spec.ConfigMaps)
	r.secrets = take("secrets", v1alpha1.SecretKind, spec.Secrets)
	if len(r.configMaps)+len(r.secrets) > 0 {
		r.digest, r.sum = hex.EncodeToString(sum.Sum(nil)), drift.NewSecret(contents)
	}
	return r, errors.Join(errs...)
}

// packed encodes a list or map of texts. Only equal ones give equal bytes.
func packed(texts any) []byte { return fmt.Appendf(nil, "%q", texts) }
