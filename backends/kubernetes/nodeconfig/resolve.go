package nodeconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/claims"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/template"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// Inputs determine the content of a NodeConfig on this node.
type Inputs struct {
	Facts facts.Facts
	// Find returns a ConfigMap or Secret by key, or nil if it does not exist.
	Find func(key string) (*v1alpha1.Data, error)
}

// Resolve evaluates the selector, renders the templates and validates the result. Errors
// are stored in the result's Err. A static config is returned as is.
func (c *Config) Resolve(in Inputs, handlers *plugin.Registry[handler.Handler]) *Config {
	if !c.depends || c.Err != nil {
		return c
	}
	r := *c
	spec, err := c.Unpack()
	if err == nil {
		r.Excluded, err = Excludes(spec.NodeSelector, in.Facts)
	}
	switch {
	case err != nil:
	case r.Excluded:
		r.claims, r.partial = nil, false
	default:
		err = r.render(&spec, in, handlers)
	}
	r.Err = err
	return &r
}

// Excludes reports whether a selector does not match this node.
func Excludes(selector *metav1.LabelSelector, f facts.Facts) (bool, error) {
	if selector == nil {
		return false, nil
	}
	s, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return false, fmt.Errorf("spec.nodeSelector: %w", err)
	}
	if s.Empty() {
		return false, nil
	}
	value, err := f.Lookup("Node.Labels")
	if err != nil {
		return false, fmt.Errorf("spec.nodeSelector: %w", err)
	}
	return !s.Matches(labels.Set(value.(map[string]string))), nil
}

// render renders the templates of spec and validates the result.
func (c *Config) render(spec *v1alpha1.NodeConfigSpec, in Inputs, handlers *plugin.Registry[handler.Handler]) error {
	read, err := collect(*spec, in.Find)
	if read.digest != "" {
		sum := sha256.Sum256([]byte(c.Digest + " " + read.digest))
		c.Digest, c.Secrets = "sha256:"+hex.EncodeToString(sum[:]), read.sum
	}
	c.sensitive = c.marked || len(spec.Secrets) > 0
	if c.sensitive {
		defer func() { c.sensitiveUnits = slices.Concat(spec.Services, spec.Reload) }() // after rendering
	}
	if err != nil {
		return err
	}
	h, err := handlers.Lookup(spec.Type)
	if err != nil {
		return fmt.Errorf("spec.type: %w", err)
	}
	f := renderer{spec: spec, raw: spec.Params, secret: map[string]bool{}}
	f.render(template.New(template.Data{Facts: in.Facts, ConfigMaps: read.configMaps, Secrets: read.secrets}))
	c.Hidden = f.hidden(read.secrets)
	if c.marked {
		c.Hidden = append(c.Hidden, textParams(h, spec.Params)...)
	}
	c.claims, c.partial = f.validate(h)
	c.Spec, c.packed = *spec, nil
	return errors.Join(f.errs...)
}

// renderer holds a spec while its templates are rendered.
type renderer struct {
	spec   *v1alpha1.NodeConfigSpec
	raw    map[string]string // parameters before rendering
	secret map[string]bool   // parameters that came from a Secret
	errs   []error
}

func (f *renderer) fail(err error) {
	if err != nil {
		f.errs = append(f.errs, err)
	}
}

func (f *renderer) render(run *template.Run) {
	params := maps.Clone(f.raw)
	for _, key := range slices.Sorted(maps.Keys(f.raw)) {
		value, secret, err := run.Value(f.raw[key])
		if f.secret[key] = secret; err != nil {
			f.fail(fmt.Errorf("spec.params.%s: %w", key, err))
			continue
		}
		params[key] = value
	}
	f.spec.Params = params
	for field, units := range f.spec.Units() {
		filled := slices.Clone(*units)
		for i, unit := range filled {
			value, secret, err := run.Value(unit)
			switch {
			case err != nil:
			case secret:
				err = errors.New("must not come from a Secret: unit names appear in messages")
			default:
				filled[i], err = value, v1alpha1.CheckUnit(value)
			}
			if err != nil {
				f.fail(fmt.Errorf("spec.%s[%d]: %w", field, i, err))
			}
		}
		*units = filled
	}
}

// hidden returns the values to redact: all Secret data and the parameters derived from
// it.
func (f *renderer) hidden(secrets []template.Object) (list []string) {
	for _, s := range secrets {
		list = slices.AppendSeq(list, maps.Values(s.Values))
	}
	for key, secret := range f.secret {
		if secret {
			list = append(list, f.spec.Params[key])
		}
	}
	return list
}

// textParams returns the values of the parameters that a handler must not show: those of
// kind text, or all if the handler does not describe them.
func textParams(h handler.Handler, params map[string]string) (list []string) {
	d, described := h.(handler.Describer)
	if !described {
		return slices.Collect(maps.Values(params))
	}
	for _, p := range d.Params() {
		if p.Kind == "text" {
			list = append(list, params[p.Name])
		}
	}
	return list
}

// validate checks the rendered parameters and returns their claims. Secret data is
// allowed only in text parameters, which handlers never print.
func (f *renderer) validate(h handler.Handler) (owned []string, partial bool) {
	d, described := h.(handler.Describer)
	var known []handler.Param
	if described {
		known = d.Params()
	}
	for _, p := range known {
		if f.secret[p.Name] && p.Kind != "text" {
			f.fail(fmt.Errorf("spec.params.%s: must not come from a Secret: it is shown in plans and messages", p.Name))
		}
	}
	shown := maps.Clone(f.spec.Params)
	var hidden []string
	for key, secret := range f.secret {
		if secret {
			hidden = append(hidden, key)
			shown[key] = f.raw[key] // a template, which is not checked
		}
	}
	if described {
		if !slices.Equal(d.Claims(shown), d.Claims(f.spec.Params)) {
			f.fail(errors.New("spec.params: the name of the managed resource must not come from a Secret: it is shown in plans and messages"))
		}
	}
	owned, partial = claims.Of(h, shown)
	if len(f.errs) > 0 {
		return owned, partial
	}
	var problems document.Problems
	if checkParams(&problems, h.Validate(shown)); problems != nil {
		f.fail(problems.Err())
	} else if h.Validate(f.spec.Params) != nil {
		slices.Sort(hidden)
		f.fail(fmt.Errorf("spec.params: a value that came from a Secret is not valid; it is not shown: check %s", strings.Join(hidden, ", ")))
	}
	return owned, partial
}

// Depends reports whether other facts or data may change c.
func (c *Config) Depends() bool { return c.depends }
