// Package template fills the templates in a NodeConfig. They use Go's text/template,
// restricted so that users of a cluster may write them: a missing value is an error
// instead of "<no value>", every function reports invalid input, and time and memory
// are limited.
package template

import (
	"fmt"
	"math"
	"strings"
	"text/template"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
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
	// maxWork is the maximum number of bytes that their functions may read and return.
	maxWork = 32 << 20
)

// Data is the input for the templates of a NodeConfig.
type Data struct {
	Facts               facts.Facts
	ConfigMaps, Secrets []Object
}

// An Object is a ConfigMap or Secret that the NodeConfig references.
type Object struct {
	As     string // name in templates
	Title  string // name in messages: "Secret kube-system/db"
	Absent bool   // optional and missing
	Values map[string]string
}

// A Run renders the values of one NodeConfig, which share the limits. If it has
// Secrets, errors contain the position and the function, but no values.
type Run struct {
	data        Data
	callable    template.FuncMap
	steps, work int
	secret      bool
}

// New returns a Run for the values of a NodeConfig.
func New(d Data) *Run {
	r := &Run{data: d}
	r.callable = r.functions()
	return r
}

// Value renders a value. A value without a template is returned unchanged. secret says
// that the result contains data from a Secret.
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
	w := &writer{run: r}
	if err := t.Execute(w, &root{r}); err != nil {
		return "", err
	}
	return w.text.String(), nil
}

// Check returns an error for a template that is invalid on every node: it does not
// parse, calls an unknown function, or uses a fact, ConfigMap or Secret that does not
// exist. Of the objects in d only the names matter. With Secrets the error contains no
// values.
func Check(value string, d Data) error {
	if !v1alpha1.IsTemplate(value) {
		return nil
	}
	r := New(d)
	if _, err := compile(value, r.callable, (&root{r}).knows); err != nil {
		return explain(err, len(d.Secrets) > 0)
	}
	return nil
}

// count counts actions.
func (r *Run) count(n int) (string, error) {
	if r.steps += n; r.steps > maxSteps {
		return "", &problem{text: fmt.Sprintf("the templates of this NodeConfig run more than %d actions", maxSteps), safe: true}
	}
	return "", nil
}

// spend counts bytes.
func (r *Run) spend(n int) error {
	if r.work = add(r.work, n); r.work > maxWork {
		return &problem{text: fmt.Sprintf("the templates of this NodeConfig handle more than %d MiB", maxWork>>20), safe: true}
	}
	return nil
}

// add returns a + b, limited to the largest int. Both must not be negative.
func add(a, b int) int { return a + min(b, math.MaxInt-a) }

// times returns a * b, limited in the same way.
func times(a, b int) int {
	if a > 0 && b > math.MaxInt/a {
		return math.MaxInt
	}
	return a * b
}

// A writer receives the output of a template and refuses more than MaxOutput.
type writer struct {
	run  *Run
	text strings.Builder
}

func (w *writer) Write(p []byte) (int, error) {
	if w.text.Len()+len(p) > MaxOutput {
		return 0, tooLong("")
	}
	if err := w.run.spend(len(p)); err != nil {
		return 0, err
	}
	return w.text.Write(p)
}

func tooLong(function string) error {
	return &problem{function: function, text: fmt.Sprintf("gives more than %d MiB", MaxOutput>>20), safe: true}
}
