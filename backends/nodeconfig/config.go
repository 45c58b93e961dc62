// Package nodeconfig turns a NodeConfig document into a drift.Target, for both the CLI and the node agent. It works on
// any host, and imports no Kubernetes client.
//
// [New] validates the document and returns a [Config], and [Config.Resolve] renders that for a node. An [Applier]
// represents the host, and [Applier.Target] returns the [Run] that applies the Config there. Start reading at
// [Run.Reconcile].
package nodeconfig

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/template"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Config is a validated NodeConfig. Treat it as immutable, and call Pack before retaining
// it.
type Config struct {
	Source       string // where the document came from, for messages
	Name         string // empty if the document has no valid name
	Handler      string // spec.type, or MultipleHandlers
	UID          types.UID
	Created      time.Time
	Generation   int64
	Spec         v1alpha1.NodeConfigSpec // empty when packed
	packed       []byte                  // spec as JSON
	Digest       string                  // covers the spec and Keel's annotations; empty if Err is set
	Interval     time.Duration
	Suspend      bool
	claims       []handler.Claim
	declarations claims.Declarations
	commands     map[string]string // see claims.Claimant
	partial      bool              // claims may be incomplete
	DataKeys     []string          // referenced ConfigMaps and Secrets
	Ignored      []string          // unknown parameters
	marked       bool              // has v1alpha1.SensitiveAnnotation
	KeepOrphaned bool              // see v1alpha1.KeepAnnotation
	depends      bool              // the content depends on the node; see Resolve
	prune        bool              // the latest spec.prune, even under an older revision
	Deleted      bool              // see Tombstone
	Audit        bool
	AllowLockout bool
	Rollout      *v1alpha1.Rollout
	inputs       string          // with a Rollout: digests of the spec and its data
	retained     []handler.Claim // see Retaining
	readOnly     string          // see ReadOnly
	dir          string          // see plugin.Doc
	folder       string          // see plugin.Doc
	// The following fields are set by Resolve.
	Excluded        bool
	Leaving         bool // set instead of Excluded if the node has objects to prune
	retiresService  bool // set with Leaving if those objects include a package or a unit
	sensitive       bool
	secretResources map[string]bool // by name: the resources with sensitive parameters
	sensitiveUnits  []string        // units that may log sensitive values
	Hidden          []string        // values to redact
	Secrets         drift.Secret
	// Err is set if the document is invalid. Last is then the last valid version, if any.
	Err       error
	Last      *Config
	duplicate bool // another document has the same name
}

// MultipleHandlers is the Handler of a Config with spec.resources.
const MultipleHandlers = "resources"

// New validates a document. If it is invalid, the result's Err is set.
func New(source string, doc v1alpha1.Document, handlers *plugin.Registry[handler.Handler]) *Config {
	return newConfig(source, doc, handlers, typo)
}

// typo is the error for an unknown parameter that resembles a known one.
const typo = "unknown parameter; write %s"

// newConfig validates a document like New. Some handlers ignore unknown parameters. If typo is not
// empty, newConfig still rejects those that look misspelled, and uses typo as the format of the
// error.
func newConfig(source string, doc v1alpha1.Document, handlers *plugin.Registry[handler.Handler], typo string) *Config {
	nc := doc.NodeConfig
	c := &Config{
		Source:     source,
		Name:       nc.Name,
		Handler:    nc.Spec.Type,
		UID:        nc.UID,
		Created:    nc.CreationTimestamp.Time,
		Generation: nc.Generation,
		Spec:       nc.Spec,
		Suspend:    nc.Spec.Suspend,
		prune:      nc.Spec.Prune,
		Err:        doc.Err,
	}

	_, c.marked = nc.Annotations[v1alpha1.SensitiveAnnotation]
	_, c.KeepOrphaned = nc.Annotations[v1alpha1.KeepAnnotation]

	if len(nc.Spec.Resources) > 0 {
		c.Handler = MultipleHandlers
	}

	c.AllowLockout = nc.Spec.AllowLockout
	c.Audit = nc.Spec.Mode == v1alpha1.ModeAudit
	if c.Audit {
		c.readOnly = "drift found in Audit mode"
	} else if nc.Spec.Rollout != nil {
		c.Rollout = nc.Spec.Rollout
		c.inputs = checksum(nc.Spec, c.marked)
	}

	spec := describeSpec(&nc.Spec, handlers)

	c.partial = true
	if nc.Name != "" {
		c.setClaims(spec) // even if invalid, so that no other NodeConfig takes over its objects
	}

	h, _ := handlers.Lookup(nc.Spec.Type) // validateSpec reports an unknown type
	unknown, known := unknownParams(h, nc.Spec.Params)
	ignoresSome := len(unknown) > 0 && handler.Describe(h, nc.Spec.Params).Lenient

	if ignoresSome {
		for _, key := range unknown {
			c.Ignored = append(c.Ignored, "spec.params."+key)
		}
	}

	c.depends = c.marked || depends(nc.Spec)
	c.DataKeys = dataKeys(nc.Spec)

	if interval := nc.Spec.Interval; interval != nil && interval.Duration >= v1alpha1.MinInterval {
		c.Interval = interval.Duration
	}

	if c.Err == nil {
		var problems document.Problems
		if ignoresSome && typo != "" {
			checkTypos(&problems, nc.Spec, unknown, known, typo)
		}

		validateSpec(&problems, spec)

		if doc.Value != nil {
			problems = doc.Value.Locate(nil, problems)
		}

		c.Err = problems.Err()
	}

	return c
}

// Pack serializes the spec to save memory, and sets Digest.
func (c *Config) Pack() {
	spec := c.Spec
	c.Spec = v1alpha1.NodeConfigSpec{}

	if c.Err != nil {
		return
	}

	c.packed, c.Err = json.Marshal(spec)
	if c.Err != nil {
		return
	}

	content := c.packed
	if c.marked {
		content = append(slices.Clone(content), " sensitive"...)
	}
	if c.KeepOrphaned {
		content = append(slices.Clone(content), " keep"...)
	}

	sum := sha256.Sum256(content)
	c.Digest = "sha256:" + hex.EncodeToString(sum[:])
}

// depends reports whether a spec may have a different result on different nodes.
func depends(spec v1alpha1.NodeConfigSpec) bool {
	templates := slices.ContainsFunc(slices.Concat(spec.Services, spec.Reload), v1alpha1.IsTemplate)
	for _, r := range spec.AllResources() {
		templates = templates || v1alpha1.IsTemplate(r.When) || len(r.Items) > 0 || hasTemplates(r.Params)
	}

	return templates || spec.NodeSelector != nil || len(spec.ConfigMaps)+len(spec.Secrets) > 0
}

// dataKeys returns the keys of the ConfigMaps and Secrets that a spec references.
func dataKeys(spec v1alpha1.NodeConfigSpec) (keys []string) {
	for _, ref := range spec.ConfigMaps {
		keys = append(keys, ref.Key(v1alpha1.ConfigMapKind))
	}

	for _, ref := range spec.Secrets {
		keys = append(keys, ref.Key(v1alpha1.SecretKind))
	}

	return keys
}

// validateSpec runs the checks that require the handler.
func validateSpec(problems *document.Problems, spec describedSpec) {
	listed := template.Data{ConfigMaps: names(spec.ConfigMaps), Secrets: names(spec.Secrets)}

	for _, r := range spec.all {
		if r.typeErr != nil {
			problems.Check(r.at.Key("type"), r.typeErr)
			continue
		}

		if len(spec.Resources) > 0 || !r.described.Lenient {
			rejectUnknown(problems, r.at, r.handler, r.Params)
		}

		checkParams(problems, r.at, r.handler.Validate(r.Params))

		if v1alpha1.IsTemplate(r.When) || hasTemplates(r.Params) {
			checkTemplates(problems, r, listed)
		}
	}

	checkRelations(problems, spec)
	checkRollout(problems, spec)

	for field, units := range spec.Units() {
		for i, unit := range *units {
			if v1alpha1.IsTemplate(unit) {
				problems.Check(document.Path{"spec", field}.Item(i), template.Check(unit, listed))
			}
		}
	}
}

// checkTemplates compiles the templates of a resource, and records their errors. A template may refer only to the
// ConfigMaps and Secrets in the given data.
func checkTemplates(problems *document.Problems, r describedResource, listed template.Data) {
	if len(r.Items) > 0 {
		listed.Item = &r.Items[0]
	}

	problems.Check(r.at.Key("when"), template.Check(r.When, listed))

	for _, key := range slices.Sorted(maps.Keys(r.Params)) {
		problems.Check(r.at.Key("params").Key(key), template.Check(r.Params[key], listed))
	}
}

// checkParams records the errors from a handler's Validate method as problems of the document. A handler.ParamError is
// reported at its parameter, and any other error at the key "params".
func checkParams(problems *document.Problems, at document.Path, err error) {
	if several, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range several.Unwrap() {
			checkParams(problems, at, err)
		}
		return
	}

	path := at.Key("params")
	if param, ok := errors.AsType[*handler.ParamError](err); ok {
		path = path.Key(param.Key)
		err = param.Err
	}

	problems.Check(path, err)
}

// names returns an empty stand-in for each ConfigMap or Secret in refs, with only the name that
// templates use for it. That is enough to validate templates without rendering them.
func names(refs []v1alpha1.DataRef) []template.Object {
	objects := make([]template.Object, len(refs))
	for i, ref := range refs {
		objects[i].As = ref.As
	}

	return objects
}

// Effective returns c if it is valid, otherwise its last valid version or nil.
func (c *Config) Effective() *Config {
	if c.Err == nil {
		return c
	}
	return c.Last
}

// Messages for a NodeConfig that is skipped.
const (
	Suspended = "suspended"
	Excluded  = "nodeSelector does not match this node"
)

// Idle returns the reason why the NodeConfig is skipped on this node, which is Excluded or Suspended. It returns "" if
// the NodeConfig is not skipped.
func (c *Config) Idle() string {
	switch {
	case c.Excluded:
		return Excluded
	case c.Suspend:
		return Suspended
	}

	return ""
}

// WithError returns a copy of the Config that is invalid because of the given error. The copy remembers the original as
// its last valid version.
func (c *Config) WithError(err error) *Config {
	bad := *c
	bad.Err = err
	bad.Last = c

	return &bad
}

// SourceErr returns Err prefixed with the name of the document, or nil.
func (c *Config) SourceErr() error {
	if c.Err == nil {
		return nil
	}
	return &report.DocumentError{Source: c.Source, Err: c.Err}
}

// Unpack returns the spec, which the caller must not modify.
func (c *Config) Unpack() (v1alpha1.NodeConfigSpec, error) {
	if c.packed == nil {
		return c.Spec, nil
	}

	var spec v1alpha1.NodeConfigSpec
	if err := json.Unmarshal(c.packed, &spec); err != nil {
		return spec, fmt.Errorf("unpack %s: %w", c.Name, err)
	}

	return spec, nil
}

// checkTypos rejects an unknown parameter that looks like a misspelling: it differs by at most two letters from a known
// parameter that the spec omits. Otherwise the typo would be ignored, and the known parameter would get its default. It
// also rejects "state", which is Ansible's name for what handlers call "ensure" or "active".
func checkTypos(problems *document.Problems, spec v1alpha1.NodeConfigSpec, unknown, known []string, typo string) {
	known = slices.DeleteFunc(known, func(name string) bool {
		_, given := spec.Params[name]
		return given
	})

	for _, key := range unknown {
		near := document.Typo(key, known)

		// Other tools call these parameters state.
		i := slices.IndexFunc(known, func(name string) bool { return name == "ensure" || name == "active" })
		if key == "state" && i >= 0 {
			near = known[i]
		}
		if near != "" {
			problems.Add(document.Path{"spec", "params", key}, typo, near)
		}
	}
}

// rejectUnknown adds an error for each unknown parameter.
func rejectUnknown(problems *document.Problems, at document.Path, h handler.Handler, params map[string]string) {
	unknown, known := unknownParams(h, params)
	for _, key := range unknown {
		suggestion := cmp.Or(document.Typo(key, known), "one of "+strings.Join(known, ", "))
		if len(known) == 0 {
			suggestion = "no params for this type"
		}

		problems.Add(at.Key("params").Key(key), typo, suggestion)
	}
}

// unknownParams returns the names in params that the handler does not support. If there are any, it also returns all
// names that the handler does support.
func unknownParams(h handler.Handler, params map[string]string) (unknown, known []string) {
	d, ok := h.(handler.Describer)
	if !ok {
		return nil, nil
	}

	supported := d.Params()

	for key := range params {
		if !slices.ContainsFunc(supported, func(p handler.Param) bool { return p.Name == key }) {
			unknown = append(unknown, key)
		}
	}

	if len(unknown) == 0 {
		return nil, nil
	}

	slices.Sort(unknown)

	for _, p := range supported {
		known = append(known, p.Name)
	}

	return unknown, known
}

// Warn logs a document's unknown parameters, for handlers that ignore such parameters instead of rejecting them.
func Warn(log *slog.Logger, source string, doc v1alpha1.Document, handlers *plugin.Registry[handler.Handler]) {
	spec := doc.NodeConfig.Spec
	h, _ := handlers.Lookup(spec.Type)
	unknown, known := unknownParams(h, spec.Params)

	for _, key := range unknown {
		args := []any{"target", doc.NodeConfig.Name, "handler", spec.Type, "param", key, "source", source}
		if near := document.Nearest(key, known); near != "" {
			log.Warn("ignoring unknown parameter, possibly a typo", append(args, "nearest", near)...)
			continue
		}

		log.Warn("ignoring unknown parameter", append(args, "known", strings.Join(known, ","))...)
	}
}

// MarkDuplicates replaces every config that shares its name with another document by an invalid copy. None of them is
// applied, because Keel cannot know which one is right. The slice may contain nil entries.
func MarkDuplicates(configs []*Config) {
	first := make(map[string]int, len(configs))
	for i, c := range configs {
		if c == nil || c.Name == "" {
			continue
		}

		j, exists := first[c.Name]
		if !exists {
			first[c.Name] = i
			continue
		}

		configs[i] = c.duplicateOf(configs[j].Source)
		if !configs[j].duplicate {
			configs[j] = configs[j].duplicateOf(c.Source)
		}
	}
}

func (c *Config) duplicateOf(other string) *Config {
	bad := *c
	bad.duplicate = true
	bad.Last = nil

	bad.Err = errors.Join(c.Err, fmt.Errorf(
		"metadata.name: %s is also the name of a NodeConfig in %s, so neither is applied: rename or remove one",
		c.Name, other))

	return &bad
}

// Subject returns what the NodeConfig manages, for messages: a path, or a name such as
// "package curl". It is empty if that is unknown, or if there are several resources.
func (c *Config) Subject() string {
	if len(c.claims) == 0 || c.Handler == MultipleHandlers {
		return ""
	}

	return c.claims[0].Short()
}

// Claimant returns the objects that the NodeConfig manages, with what else claims.Registry needs to detect conflicts
// with other NodeConfigs.
func (c *Config) Claimant() *claims.Claimant {
	claimant := &claims.Claimant{
		Name:           c.Name,
		Source:         c.Source,
		Created:        c.Created,
		Err:            c.Err,
		Leaving:        c.Leaving && !c.Suspend,
		SensitiveUnits: c.sensitiveUnits,
	}

	if !c.Excluded {
		claimant.Digest = c.Digest
		claimant.Claims = c.claims
		claimant.Declarations = c.declarations
		claimant.Commands = c.commands
		claimant.Partial = c.partial

		if c.retained != nil {
			claimant.Claims = slices.Concat(c.claims, c.retained)
			claimant.Retained = slices.DeleteFunc(slices.Clone(c.retained), func(claim handler.Claim) bool {
				return slices.Contains(c.claims, claim)
			})
		}
	}

	return claimant
}
