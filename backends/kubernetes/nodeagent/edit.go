package nodeagent

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
)

// An edit compares a file's new content with the previous one.
type edit struct {
	directory *directory
	known     *file
	configs   []*nodeconfig.Config
	data      []*nodeconfig.Datum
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
func (e *edit) config(source string, doc v1alpha1.Document) {
	c := nodeconfig.New(source, doc, e.directory.handlers)
	c.Pack()
	if c.Err != nil && c.Name != "" {
		c.Last = e.before(c.Name)
	}
	if i := len(e.configs); i < len(e.known.configs) && same(c, e.known.configs[i]) {
		c = e.known.configs[i]
	} else {
		e.changed = true
		e.directory.say(doc, c)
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
func (e *edit) datum(source string, doc v1alpha1.Document) {
	d := nodeconfig.NewDatum(source, doc)
	for _, k := range e.known.data {
		if d.Err != nil && d.Named() && k.Known && k.Data.Title() == d.Data.Title() {
			d.Data, d.Sum, d.Known = k.Data, k.Sum, true
		}
	}
	if i := len(e.data); d.Err != nil && (i >= len(e.known.data) || !d.Same(e.known.data[i])) {
		if d.Known {
			e.directory.log.Error("document is invalid; using its last valid content", "err", shown(d.Fault()))
		} else {
			e.directory.log.Error("document is invalid", "err", shown(d.Fault()))
		}
	}
	e.data = append(e.data, d)
	e.note(d.Data.Title(), d.Err)
}

// end stores the new content of the file and reports whether it changed. If a document
// is invalid, others may be missing because of that, so what the file no longer
// contains is kept.
func (e *edit) end() (changed bool) {
	for _, c := range e.known.configs {
		if last := c.Effective(); e.invalid != nil && last != nil && !e.names[c.Name] {
			e.changed = e.changed || nodeconfig.Text(c.Err) != e.invalid.Error()
			e.configs = append(e.configs, last.Faulty(e.invalid))
		}
	}
	for _, d := range e.known.data {
		if e.invalid != nil && d.Known && !e.names[d.Data.Title()] {
			e.data = append(e.data, d)
		}
	}
	if !slices.EqualFunc(e.data, e.known.data, (*nodeconfig.Datum).Same) {
		e.directory.held++
		e.changed = true
	}
	changed = e.changed || len(e.configs) != len(e.known.configs)
	e.known.err, e.known.configs, e.known.data = nil, e.configs, e.data
	return changed
}

// say logs warnings and errors of a new or changed document. Errors of a document with
// a name appear in its status and are logged when it runs.
func (f *directory) say(doc v1alpha1.Document, c *nodeconfig.Config) {
	switch {
	case c.Err == nil:
		nodeconfig.Warn(f.log, c.Source, doc, f.handlers)
	case c.Name == "":
		f.log.Error("document is invalid", "err", shown(c.Fault()))
	}
}
