// Package template renders the templates in a NodeConfig. It restricts text/template for untrusted input: missing
// values are errors, functions validate their arguments, and time and memory are bounded.
//
// Package nodeconfig collects the input in a [Data], and renders each value through a [Run]. [Check] validates a
// template without rendering it.
package template

import (
	"text/template"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
)

const (
	// MaxOutput is the maximum size in bytes of a rendered value and of every
	// intermediate string.
	MaxOutput = 1 << 20
	// maxSource is the maximum size of a template in bytes.
	maxSource = 1 << 20
	// maxActions is the maximum number of actions, "{{", in a template.
	maxActions = 10_000
	// maxSteps is the maximum number of actions that the templates of a NodeConfig may
	// run.
	maxSteps = 200_000
	// maxWork is the maximum number of bytes that the templates of a NodeConfig may process in their functions and
	// output.
	maxWork = 32 << 20
)

// Data is the input for the templates of a NodeConfig.
type Data struct {
	Facts      facts.Facts
	ConfigMaps []Object
	Secrets    []Object
	// Item is the value of .Item: the current entry of a resource's items. It is nil if the resource has no items.
	Item *string
	// Host answers hasFile and the similar functions. If Host is nil, they all return false.
	Host HostQuerier
}

// A HostQuerier answers the template functions that inspect the host, such as hasFile and hasPackage.
type HostQuerier interface {
	HasFile(path string) (bool, error)
	HasPackage(name string) (bool, error)
	HasUnit(name string) (bool, error)
	// HasSetting reports whether a TOML, YAML or JSON file contains a setting, such as "version = 3".
	HasSetting(path, setting string) (bool, error)
}

// An Object is a ConfigMap or Secret that the NodeConfig references.
type Object struct {
	As     string // name in templates
	Key    string // name in messages: "Secret kube-system/db"
	Absent bool   // the reference is optional, and the object does not exist
	Values map[string]string
}

// A Run renders all templates of one NodeConfig, under shared limits on time and memory. If the NodeConfig has
// Secrets, errors contain the position and the function, but no values.
type Run struct {
	data     Data
	callable template.FuncMap
	budget   budget
	secret   bool
}

// New returns a Run for the values of a NodeConfig.
func New(d Data) *Run {
	r := &Run{data: d}
	r.callable = r.functions()
	return r
}

// SetItem sets the value of .Item for the following calls of Value.
func (r *Run) SetItem(item *string) { r.data.Item = item }

// Value renders one value of a NodeConfig. A value that is not a template is returned unchanged. The second result is
// true if the template has accessed .Secrets, so the text may contain Secret data.
func (r *Run) Value(value string) (text string, secret bool, err error) {
	if !v1alpha1.IsTemplate(value) {
		return value, false, nil
	}

	r.secret = false
	text, err = r.run(value)
	if err != nil {
		return "", r.secret, explain(err, len(r.data.Secrets) > 0)
	}

	return text, r.secret, nil
}

func (r *Run) run(value string) (string, error) {
	trees, err := compile(value, r.callable, nil)
	if err != nil {
		return "", err
	}

	t := template.New(mainName).Option("missingkey=error").Funcs(r.callable).Funcs(r.hooks())
	for name, tree := range trees {
		if _, err := t.AddParseTree(name, tree); err != nil {
			return "", err
		}
	}

	w := &writer{budget: &r.budget}
	if err := t.Execute(w, &root{r}); err != nil {
		return "", err
	}

	return w.text.String(), nil
}

// Check validates a template without rendering it: its syntax, functions, facts and data
// references. It uses only the names of the objects in d.
func Check(value string, d Data) error {
	if !v1alpha1.IsTemplate(value) {
		return nil
	}

	r := New(d)
	if _, err := compile(value, r.callable, (&root{r}).checkPath); err != nil {
		return explain(err, len(d.Secrets) > 0)
	}

	return nil
}
