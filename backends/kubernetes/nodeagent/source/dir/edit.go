package dir

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/report"
)

// An edit collects the documents of a file that was read again, and compares them with the cached documents.
type edit struct {
	directory *Source
	cached    *file
	documents []*nodeconfig.Document
	data      []*nodeconfig.DataDocument
	names     map[string]bool // NodeConfig names and data keys
	invalid   error           // first error
	changed   bool
}

// note records the name of a document and its error.
func (e *edit) note(name string, err error) {
	e.names[name] = true
	if e.invalid == nil && err != nil {
		e.invalid = fmt.Errorf("the NodeConfig is no longer found in its file, which has errors: %w", err)
	}
}

// addDocument adds a NodeConfig. If the document is invalid, its last valid content stays in use.
func (e *edit) addDocument(origin string, doc v1alpha1.Document) {
	c := nodeconfig.New(origin, doc, e.directory.handlers)
	c.Pack()

	if c.Err != nil && c.Name != "" {
		c.Last = e.lastValid(c.Name)
	}

	i := len(e.documents)
	if i < len(e.cached.documents) && same(c, e.cached.documents[i]) {
		c = e.cached.documents[i]
	} else {
		e.changed = true
		e.directory.logDocument(doc, c)
	}

	e.documents = append(e.documents, c)
	e.note(c.Name, c.Err)
}

// lastValid returns the last valid content of a NodeConfig.
func (e *edit) lastValid(name string) *nodeconfig.Document {
	for _, k := range e.cached.documents {
		if k.Name == name {
			return k.Effective()
		}
	}

	return nil
}

// addData adds a ConfigMap or Secret. If it is invalid, its last valid content stays in
// use.
func (e *edit) addData(origin string, doc v1alpha1.Document) {
	d := nodeconfig.NewDataDocument(origin, doc)
	if d.Err != nil && d.Named() {
		for _, old := range e.cached.data {
			if old.Valid && old.Data.Key() == d.Data.Key() {
				d.Data = old.Data
				d.Sum = old.Sum
				d.Valid = true
			}
		}
	}

	i := len(e.data)
	alreadyLogged := i < len(e.cached.data) && d.Same(e.cached.data[i])
	if d.Err != nil && !alreadyLogged {
		if d.Valid {
			e.directory.log.Error("document is invalid; using its last valid content", "err", logText(d.SourceErr()))
		} else {
			e.directory.log.Error("document is invalid", "err", logText(d.SourceErr()))
		}
	}

	e.data = append(e.data, d)
	e.note(d.Data.Key(), d.Err)
}

// commit stores the new documents in the cache, and reports whether they differ from the old ones. While any document
// of the file is invalid, commit also keeps the old documents that are now missing, because the invalid document may be
// one of them with a broken name.
func (e *edit) commit() (changed bool) {
	for _, c := range e.cached.documents {
		last := c.Effective()
		if e.invalid != nil && last != nil && !e.names[c.Name] {
			e.changed = e.changed || nodeconfig.ErrorText(c.Err) != e.invalid.Error()
			e.documents = append(e.documents, last.WithError(e.invalid))
		}
	}

	for _, d := range e.cached.data {
		if e.invalid != nil && d.Valid && !e.names[d.Data.Key()] {
			e.data = append(e.data, d)
		}
	}

	if !slices.EqualFunc(e.data, e.cached.data, (*nodeconfig.DataDocument).Same) {
		e.directory.dataVersion++
		e.changed = true
	}

	changed = e.changed || len(e.documents) != len(e.cached.documents)
	e.cached.err = nil
	e.cached.documents = e.documents
	e.cached.data = e.data

	return changed
}

// logDocument logs the problems of a new or changed document. Errors of a named
// NodeConfig are reported by its run instead.
func (s *Source) logDocument(doc v1alpha1.Document, c *nodeconfig.Document) {
	switch {
	case c.Err == nil:
		nodeconfig.Warn(s.log, c.Source, doc, s.handlers)
	case c.Name == "":
		s.log.Error("document is invalid", "err", logText(c.SourceErr()))
	}
}

func logText(err error) string {
	return nodeconfig.Truncate(report.OneLine(err), nodeconfig.MaxLogMessage)
}
