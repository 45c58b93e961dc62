package dir

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/report"
)

// An edit compares a file's new content with the previous one.
type edit struct {
	directory *Source
	known     *file
	configs   []*nodeconfig.Config
	data      []*nodeconfig.DataDocument
	names     map[string]bool // of NodeConfigs, and titles of data
	invalid   error           // first error
	changed   bool
}

// note records the name of a document and its error.
func (e *edit) note(name string, err error) {
	e.names[name] = true
	if e.invalid == nil && err != nil {
		e.invalid = fmt.Errorf("missing in a file that has an error: %w", err)
	}
}

// config adds a NodeConfig.
func (e *edit) config(origin string, doc v1alpha1.Document) {
	c := nodeconfig.New(origin, doc, e.directory.handlers)
	c.Pack()
	if c.Err != nil && c.Name != "" {
		c.Last = e.before(c.Name)
	}
	if i := len(e.configs); i < len(e.known.configs) && same(c, e.known.configs[i]) {
		c = e.known.configs[i]
	} else {
		e.changed = true
		e.directory.record(doc, c)
	}
	e.configs = append(e.configs, c)
	e.note(c.Name, c.Err)
}

// before returns the last valid content of a NodeConfig.
func (e *edit) before(name string) *nodeconfig.Config {
	for _, k := range e.known.configs {
		if k.Name == name {
			return k.Effective()
		}
	}
	return nil
}

// datum adds a ConfigMap or Secret. If it is invalid, its last valid content stays in
// use.
func (e *edit) datum(origin string, doc v1alpha1.Document) {
	d := nodeconfig.NewDataDocument(origin, doc)
	for _, k := range e.known.data {
		if d.Err != nil && d.Named() && k.Valid && k.Data.Key() == d.Data.Key() {
			d.Data, d.Sum, d.Valid = k.Data, k.Sum, true
		}
	}
	if i := len(e.data); d.Err != nil && (i >= len(e.known.data) || !d.Same(e.known.data[i])) {
		if d.Valid {
			e.directory.log.Error("document is invalid; using its last valid content", "err", logText(d.SourceErr()))
		} else {
			e.directory.log.Error("document is invalid", "err", logText(d.SourceErr()))
		}
	}
	e.data = append(e.data, d)
	e.note(d.Data.Key(), d.Err)
}

// end stores the new content of the file and reports whether it changed. If a document
// is invalid, others may be missing because of that, so what the file no longer
// contains is kept.
func (e *edit) end() (changed bool) {
	for _, c := range e.known.configs {
		if last := c.Effective(); e.invalid != nil && last != nil && !e.names[c.Name] {
			e.changed = e.changed || nodeconfig.ErrorText(c.Err) != e.invalid.Error()
			e.configs = append(e.configs, last.WithError(e.invalid))
		}
	}
	for _, d := range e.known.data {
		if e.invalid != nil && d.Valid && !e.names[d.Data.Key()] {
			e.data = append(e.data, d)
		}
	}
	if !slices.EqualFunc(e.data, e.known.data, (*nodeconfig.DataDocument).Same) {
		e.directory.dataVersion++
		e.changed = true
	}
	changed = e.changed || len(e.configs) != len(e.known.configs)
	e.known.err, e.known.configs, e.known.data = nil, e.configs, e.data
	return changed
}

// record logs warnings and errors of a new or changed document. Errors of a document with
// a name appear in its status and are logged when it runs.
func (f *Source) record(doc v1alpha1.Document, c *nodeconfig.Config) {
	switch {
	case c.Err == nil:
		nodeconfig.Warn(f.log, c.Source, doc, f.handlers)
	case c.Name == "":
		f.log.Error("document is invalid", "err", logText(c.SourceErr()))
	}
}

func logText(err error) string {
	return nodeconfig.Truncate(report.OneLine(err), nodeconfig.MaxLogMessage)
}
