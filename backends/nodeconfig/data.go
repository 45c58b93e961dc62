package nodeconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/template"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// A DataDocument holds a ConfigMap or Secret that Keel has read from its input, for use in templates. If the input is
// invalid, Err is set and Data is the last valid content, if known.
type DataDocument struct {
	source string // where the document came from, for messages
	Data   *v1alpha1.Data
	Valid  bool         // Data is valid
	Sum    drift.Secret // digest of the values; never persisted
	Err    error
}

// NewDataDocument extracts the ConfigMap or Secret from a parsed input document.
func NewDataDocument(source string, doc v1alpha1.Document) *DataDocument {
	d := &DataDocument{source: source, Data: doc.Data, Valid: doc.Err == nil, Err: doc.Err}
	d.Sum = drift.NewSecret(packed(doc.Data.Values))
	return d
}

// Named reports whether the document specifies the name of its ConfigMap or Secret.
func (d *DataDocument) Named() bool { return d.Data.Name != "" }

// Same reports whether two documents are equal.
func (d *DataDocument) Same(other *DataDocument) bool {
	return d.source == other.source &&
		d.Data.Key() == other.Data.Key() &&
		d.Valid == other.Valid &&
		d.Sum == other.Sum &&
		d.Data.UID == other.Data.UID &&
		d.Data.ResourceVersion == other.Data.ResourceVersion &&
		ErrorText(d.Err) == ErrorText(other.Err)
}

// SourceErr returns Err prefixed with the name of the document.
func (d *DataDocument) SourceErr() error {
	return &report.DocumentError{Source: d.source, Err: d.Err}
}

// Dataset indexes ConfigMaps and Secrets by key.
type Dataset map[string][]*DataDocument

// Index builds a Dataset. It skips nil entries and stores unnamed documents under "".
func Index(data []*DataDocument) Dataset {
	set := Dataset{}
	for _, d := range data {
		switch {
		case d == nil:
			continue
		case !d.Named():
			set[""] = append(set[""], d)
		default:
			set[d.Data.Key()] = append(set[d.Data.Key()], d)
		}
	}

	return set
}

// markDuplicates invalidates every object that is defined more than once.
func (ds Dataset) markDuplicates() {
	for key, docs := range ds {
		if key == "" || len(docs) < 2 {
			continue
		}

		_, err := ds.Find(key)
		for _, d := range docs {
			d.Err = errors.Join(d.Err, err)
		}
	}
}

// Find returns the ConfigMap or Secret with the given key, or nil if no document defines it. An error means that the
// object exists, but is invalid or defined twice.
func (ds Dataset) Find(key string) (*v1alpha1.Data, error) {
	found := ds[key]
	switch {
	case len(found) == 0:
		return nil, nil
	case len(found) > 1:
		return nil, fmt.Errorf("%s is defined in both %s and %s: remove one", key, found[0].source, found[1].source)
	case !found[0].Valid:
		return nil, fmt.Errorf("%s is invalid: %w", key, found[0].SourceErr())
	}

	return found[0].Data, nil
}

// FindIn is like Find, but returns an error if it is not certain that a missing object does not exist. The object may
// be defined in input that could not be read (pass that error as readErr), or in a document without a name.
func (ds Dataset) FindIn(key string, readErr error) (*v1alpha1.Data, error) {
	data, err := ds.Find(key)
	if data != nil || err != nil {
		return data, err
	}

	if nameless := ds[""]; readErr == nil && len(nameless) > 0 {
		readErr = nameless[0].SourceErr()
	}

	if readErr != nil {
		err = fmt.Errorf("%s not found, but it may be in an unreadable document: %w", key, readErr)
	}

	return nil, err
}

// referencedData holds the ConfigMaps and Secrets of a NodeConfig.
type referencedData struct {
	configMaps []template.Object
	secrets    []template.Object
	// digest covers the content of ConfigMaps, but only the UID and resourceVersion of Secrets, because the digest
	// appears in the status.
	digest string
	// sum covers the content of Secrets. It detects changes to Secrets from files, which have no resourceVersion. It is
	// never persisted.
	sum drift.Secret
}

// collect returns the data that a NodeConfig references. The error names everything
// that is missing and not optional.
//
// A missing ConfigMap or Secret therefore fails only the NodeConfigs that use it.
func collect(spec v1alpha1.NodeConfigSpec, find func(key string) (*v1alpha1.Data, error)) (r referencedData, err error) {
	var errs []error
	sum := sha256.New()
	var contents []byte

	take := func(field, kind string, refs []v1alpha1.DataRef) (objects []template.Object) {
		for i, ref := range refs {
			o := template.Object{As: ref.As, Key: ref.Key(kind)}
			data, err := find(o.Key)
			if data == nil && err == nil && !ref.Optional {
				err = fmt.Errorf("%s not found", o.Key)
			}

			if err != nil {
				errs = append(errs, fmt.Errorf("spec.%s[%d]: %w", field, i, err))
				continue
			}

			sum.Write(packed([]string{o.Key, ref.As}))
			o.Absent = data == nil
			if !o.Absent {
				o.Values = data.Values

				if kind == v1alpha1.SecretKind {
					// The digest is published in the API, where a hash of the values would let a reader guess them.
					sum.Write(packed([]string{string(data.UID), data.ResourceVersion}))
					contents = append(contents, o.Key...)
					contents = append(contents, packed(data.Values)...)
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
		r.digest = hex.EncodeToString(sum.Sum(nil))
		r.sum = drift.NewSecret(contents)
	}

	return r, errors.Join(errs...)
}

// packed encodes a list or map of strings unambiguously.
func packed(texts any) []byte { return fmt.Appendf(nil, "%q", texts) }
