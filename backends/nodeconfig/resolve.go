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
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/backends/nodeconfig/template"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// Inputs are the facts, ConfigMaps and Secrets with which a NodeConfig's templates are rendered for one node.
type Inputs struct {
	Facts facts.Facts
	// Find returns a ConfigMap or Secret by key, or nil if it does not exist.
	Find func(key string) (*v1alpha1.Data, error)
	// Host answers the template functions that ask about the host, such as hasFile. If Host is nil, they return false.
	Host *Applier
}

// Unrendered returns the Config that has the document's spec as it is written. That is the same as the result of Resolve
// for a document that does not depend on the node.
func (d *Document) Unrendered() *Config {
	c := &Config{Metadata: d.Metadata, body: d.body, Intent: d.intent()}
	if d.Audit {
		c.readOnly = "drift found in Audit mode"
	}
	if d.remains != nil {
		c.leave(d.remains)
	}

	c.invalidate(d.Err)

	return c
}

// Resolve returns the Config for one node: it evaluates the selector, renders the templates and validates the result.
// An error makes the result Invalid.
func (d *Document) Resolve(in Inputs, handlers *plugin.Registry[handler.Handler]) *Config {
	c := d.Unrendered()
	if d.depends && d.Err == nil {
		c.invalidate(c.resolve(in, handlers))
	}

	return c
}

func (c *Config) resolve(in Inputs, handlers *plugin.Registry[handler.Handler]) error {
	spec, err := c.Unpack()
	if err != nil {
		return err
	}

	isExcluded, err := Excludes(spec.NodeSelector, in.Facts)
	switch {
	case err != nil:
		return err
	case isExcluded:
		return c.exclude(in.Host)
	default:
		return c.render(&spec, in, handlers)
	}
}

// exclude adjusts c for a node that its selector does not match: c then manages nothing, and so
// cannot conflict with other NodeConfigs. If c has spec.prune and was applied to this host before,
// its next run reverts its changes. a may be nil, which skips that.
func (c *Config) exclude(a *Applier) error {
	c.Intent = NotSelected
	c.claims = nil
	c.partial = false

	if !c.prune || a == nil {
		return nil
	}

	list, err := a.inventoryOf(c.Name)
	if list != nil {
		c.leave(list)
	}

	return err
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
		c.Digest = "sha256:" + hex.EncodeToString(sum[:])
		c.Secrets = read.sum
		c.inputs += read.digest
	}

	c.sensitive = c.marked || len(spec.Secrets) > 0
	if c.sensitive {
		defer func() { c.sensitiveUnits = slices.Concat(spec.Services, spec.Reload) }() // after rendering
	}

	if err != nil {
		return err
	}

	data := template.Data{Facts: in.Facts, ConfigMaps: read.configMaps, Secrets: read.secrets}
	if in.Host != nil {
		data.Host = conditions{in.Host}
	}

	run := template.New(data)
	c.Hidden = nil
	c.secretResources = map[string]bool{}

	for _, s := range read.secrets {
		c.Hidden = slices.AppendSeq(c.Hidden, maps.Values(s.Values))
	}

	var rendered, public []v1alpha1.Resource
	var errs []error
	for at, r := range spec.AllResources() {
		h, err := handlers.Lookup(r.Type)
		if err != nil {
			return fmt.Errorf("%s.type: %w", at, err)
		}

		for _, one := range expand(r) {
			res := renderResource(run, h, at, one)
			c.noteSecrets(res, h, len(spec.Resources) == 0)

			rendered = append(rendered, res.Resource)
			public = append(public, res.public())
			errs = append(errs, res.errs...)
		}
	}

	run.SetItem(nil)

	unitsErr := renderUnits(spec, run)
	shown := withResources(*spec, public)
	described := describeSpec(&shown, handlers)
	c.setClaims(described)

	var problems document.Problems
	checkRelations(&problems, described)
	checkRollout(&problems, described)

	*spec = withResources(*spec, rendered)
	errs = append(errs, problems.Err(), unitsErr)

	c.Spec = *spec
	c.packed = nil

	return errors.Join(errs...)
}

// renderResource renders the templates of r and validates the result, unless r's "when" condition
// is false. r.Items may have at most one element, which templates see as .Item.
func renderResource(run *template.Run, h handler.Handler, at document.Path, r v1alpha1.Resource) *renderer {
	run.SetItem(nil)

	if len(r.Items) > 0 {
		run.SetItem(&r.Items[0])
		r.Items = nil
	}

	res := &renderer{Resource: r, at: at, raw: r.Params, secret: map[string]bool{}}
	if res.condition(run) {
		res.render(run)
		res.validate(h)
	}

	return res
}

// noteSecrets records which values of a rendered resource must be withheld.
func (c *Config) noteSecrets(res *renderer, h handler.Handler, isOnlyResource bool) {
	hidden := res.hidden()

	c.secretResources[res.Name] = c.marked || len(hidden) > 0 || (c.sensitive && isOnlyResource)
	c.Hidden = append(c.Hidden, hidden...)

	if c.marked {
		c.Hidden = append(c.Hidden, textParams(h, res.Params)...)
	}
}

// renderer holds a resource while its templates are rendered.
type renderer struct {
	v1alpha1.Resource
	at     document.Path
	raw    map[string]string // parameters before rendering
	secret map[string]bool   // parameters that came from a Secret
	errs   []error
}

func (rd *renderer) fail(err error) {
	if err != nil {
		rd.errs = append(rd.errs, err)
	}
}

// condition evaluates the resource's "when" template, and reports whether the resource applies to this node.
func (rd *renderer) condition(run *template.Run) bool {
	if rd.When == "" {
		return true
	}

	value, secret, err := run.Value(rd.When)
	value = strings.TrimSpace(value)
	switch {
	case err != nil:
		// Reported below.
	case secret:
		err = errors.New("the condition must not depend on a Secret: the result appears in messages")
	case value != "true" && value != "false":
		err = fmt.Errorf("the condition must yield true or false, not %s", document.Quote(value))
	default:
		rd.When = value
		return value == "true"
	}

	rd.fail(fmt.Errorf("%s.when: %w", rd.at, err))
	return false
}

func (rd *renderer) render(run *template.Run) {
	params := maps.Clone(rd.raw)
	for _, key := range slices.Sorted(maps.Keys(rd.raw)) {
		value, secret, err := run.Value(rd.raw[key])
		rd.secret[key] = secret
		if err != nil {
			rd.fail(fmt.Errorf("%s.params.%s: %w", rd.at, key, err))
			continue
		}

		params[key] = value
	}

	rd.Params = params
}

func renderUnits(spec *v1alpha1.NodeConfigSpec, run *template.Run) error {
	var errs []error
	for field, units := range spec.Units() {
		filled := slices.Clone(*units)
		for i, unit := range filled {
			value, secret, err := run.Value(unit)
			if err == nil && secret {
				err = errors.New("the value must not come from a Secret: unit names appear in messages")
			}
			if err == nil {
				filled[i] = value
				err = v1alpha1.CheckUnit(value)
			}

			if err != nil {
				errs = append(errs, fmt.Errorf("spec.%s[%d]: %w", field, i, err))
			}
		}

		*units = filled
	}

	return errors.Join(errs...)
}

// public returns a copy of the rendered resource that is safe to show. Parameters that use Secret
// data have their unrendered template text instead.
func (rd *renderer) public() v1alpha1.Resource {
	r := rd.Resource
	r.Params = maps.Clone(r.Params)
	for key, secret := range rd.secret {
		if secret {
			r.Params[key] = rd.raw[key]
		}
	}

	return r
}

// hidden returns the rendered values of the parameters that use Secret data, so that they can be
// redacted from messages.
func (rd *renderer) hidden() (list []string) {
	for key, secret := range rd.secret {
		if secret {
			list = append(list, rd.Params[key])
		}
	}

	return list
}

// textParams returns the values of the parameters that a handler must not show: the parameters of kind text, or all of
// them if the handler is not a Describer.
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

// validate checks the rendered parameters. Secret data is
// allowed only in text parameters, which handlers never print.
func (rd *renderer) validate(h handler.Handler) {
	shown := rd.public().Params

	if d, described := h.(handler.Describer); described {
		rd.checkExposure(d, shown)
	}

	if len(rd.errs) > 0 {
		return
	}

	var problems document.Problems
	checkParams(&problems, rd.at, h.Validate(shown))

	if problems != nil {
		rd.fail(problems.Err())
	} else if h.Validate(rd.Params) != nil {
		var hidden []string
		for key, secret := range rd.secret {
			if secret {
				hidden = append(hidden, key)
			}
		}

		slices.Sort(hidden)
		rd.fail(fmt.Errorf("%s.params: a value that came from a Secret is not valid; the value is not shown: check %s",
			rd.at, strings.Join(hidden, ", ")))
	}
}

// checkExposure records an error if Secret data is used where Keel would print it, such as in a
// file's path. shown holds the resource's parameters, with unrendered templates in place of the
// secret values.
func (rd *renderer) checkExposure(d handler.Describer, shown map[string]string) {
	for _, p := range d.Params() {
		if rd.secret[p.Name] && p.Kind != "text" {
			rd.fail(fmt.Errorf("%s.params.%s: must not come from a Secret: the value is shown in plans and messages",
				rd.at, p.Name))
		}
	}

	if !slices.Equal(d.Describe(shown).Claims(), d.Describe(rd.Params).Claims()) {
		rd.fail(fmt.Errorf(
			"%s.params: the name of the managed resource must not come from a Secret: the name is shown in plans and messages",
			rd.at))
	}
}

// Depends reports whether the rendered content depends on facts, ConfigMaps or Secrets.
func (b *body) Depends() bool { return b.depends }
