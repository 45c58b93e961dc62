package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// Kind returns the NodeConfig kind for the CLI.
func Kind() plugin.Kind {
	return plugin.Kind{
		Name:      v1alpha1.Kind,
		Plural:    "nodeconfigs",
		ManagedBy: "in a cluster: use kubectl",
		Data:      []string{v1alpha1.ConfigMapKind, v1alpha1.SecretKind},
		Settings:  func() any { return &Settings{StabilityWindow: systemd.DefaultWindow} },
		Itemized:  true,
		Validate:  validate,
		Targets:   targets,

		BindingFlags: []string{"root", "exec-mode", "confirm-within", "no-restart"},
	}
}

// Settings holds the NodeConfig-specific flags of apply, diff and validate.
type Settings struct {
	Facts              string `flag:"facts" for:"apply|diff|upgrade|validate" usage:"for NodeConfigs: file with additional facts; apply and diff default to /etc/keel/facts.yaml of the host"`
	AllowUnknownParams bool   `flag:"allow-unknown-params" for:"apply|diff|validate" usage:"for file and package NodeConfigs: accept an unknown parameter that resembles a known one"`
	AllowLoss          bool   `flag:"allow-loss" for:"apply" usage:"for NodeConfigs: let pruning destroy a password or run an undo script, even if you did not pass all NodeConfigs of the host"`
	NoRestart          bool   `flag:"no-restart" binding:"flag" for:"apply" usage:"for NodeConfigs: restart no services, and drop pending restarts; for building an image"`

	StabilityWindow time.Duration `flag:"stability-window" for:"apply|diff|upgrade" usage:"for NodeConfigs: how long a started service must stay active"`
}

// settings returns the NodeConfig settings in env. For an agent, which has none, it returns the zero value.
func settings(env plugin.Env) Settings {
	if s, ok := env.Settings.(*Settings); ok {
		return *s
	}
	return Settings{}
}

// validate checks documents without a host, so it cannot detect conflicts through
// symlinks. With --facts it also validates the rendered templates.
func validate(ctx context.Context, env plugin.Env, docs []plugin.Doc) []error {
	set := read(ctx, env, docs)

	var factsErr error

	file := settings(env).Facts
	if file != "" {
		var given facts.Facts
		given, _, factsErr = CollectFacts(ctx, nil, file)
		if factsErr == nil {
			set.resolve(Inputs{Facts: given, Find: set.find}, env)
		}
	}

	errs := make([]error, len(docs))
	conflicts := set.conflicts(file != "" && factsErr == nil)

	for i, c := range set.configs {
		if c == nil {
			errs[i] = report.Invalid(set.data[i].Err)
			continue
		}

		errs[i] = report.Invalid(errors.Join(c.Err, conflicts[i]))
		if errs[i] == nil {
			errs[i] = factsErr
		}
	}

	return errs
}

// documents holds the validated input of a command. Each slice has one element for each document.
type documents struct {
	read    []*Document     // nil for a ConfigMap or Secret
	configs []*Config       // the same, as resolved for the host; tombstones follow
	data    []*DataDocument // nil for a NodeConfig
	find    func(key string) (*v1alpha1.Data, error)
}

// read validates the documents and checks for duplicates.
func read(ctx context.Context, env plugin.Env, docs []plugin.Doc) documents {
	set := documents{
		read:    make([]*Document, len(docs)),
		configs: make([]*Config, len(docs)),
		data:    make([]*DataDocument, len(docs)),
	}

	parsed := make([]v1alpha1.Document, len(docs))

	typo := typo + ", or accept it with --allow-unknown-params"
	if settings(env).AllowUnknownParams {
		typo = ""
	}

	drift.Parallel(len(docs), runtime.GOMAXPROCS(0), func(i int) {
		parsed[i] = v1alpha1.Read(docs[i].Value)
		if parsed[i].Data != nil {
			set.data[i] = NewDataDocument(docs[i].Source, parsed[i])
			return
		}

		ReadContentFiles(ctx, &parsed[i], docs[i].Dir)

		set.read[i] = newDocument(docs[i].Source, parsed[i], env.Handlers, typo)
		set.read[i].dir = docs[i].Dir
		set.read[i].folder = docs[i].Folder
	})

	for i, d := range set.read {
		if d != nil && d.Err == nil && len(d.Ignored) > 0 {
			Warn(env.Log, d.Source, parsed[i], env.Handlers)
		}
	}

	MarkDuplicates(set.read)

	for i, d := range set.read {
		if d != nil {
			set.configs[i] = d.Unrendered()
		}
	}

	found := Index(set.data)
	found.markDuplicates()
	set.find = func(key string) (*v1alpha1.Data, error) { return found.FindIn(key, env.ReadErr) }

	return set
}

// id returns the target ID of the NodeConfig at index i. That is its name, or the source of its document if the name is
// missing or not unique.
func (d documents) id(i int) string {
	c := d.configs[i]
	if isDuplicate := !c.Deleted && d.read[i].duplicate; isDuplicate || c.Name == "" {
		return c.Source
	}

	return c.Name
}

// conflicts returns an error for each NodeConfig that manages the same thing as another one, and
// nil for the rest. areResolved says that all were rendered for one host. Otherwise, only
// NodeConfigs that certainly select the same hosts are compared, so those for "role: web" and
// "role: db" may manage the same file.
func (d documents) conflicts(areResolved bool) []error {
	errs := make([]error, len(d.configs))
	checked := map[string]bool{}

	for _, c := range d.configs {
		if c == nil || checked[c.Spec.NodeSelector.String()] {
			continue
		}

		checked[c.Spec.NodeSelector.String()] = true

		registry := claims.NewRegistry(nil)
		d.claim(registry, func(other *Config) bool { return areResolved || covers(other.Spec.NodeSelector, c.Spec.NodeSelector) })

		for i, other := range d.configs {
			if other != nil && errs[i] == nil {
				errs[i] = registry.Conflict(d.id(i))
			}
		}
	}

	return errs
}

// covers reports whether the first selector certainly matches every host that the second selector matches.
func covers(wide, narrow *metav1.LabelSelector) bool {
	wide = cmp.Or(wide, new(metav1.LabelSelector))
	narrow = cmp.Or(narrow, new(metav1.LabelSelector))

	hasSameExpressions := len(wide.MatchExpressions) == 0 || reflect.DeepEqual(wide.MatchExpressions, narrow.MatchExpressions)

	return hasSameExpressions && labels.SelectorFromValidatedSet(wide.MatchLabels).Matches(labels.Set(narrow.MatchLabels))
}

// claim tells registry which files and packages each NodeConfig manages, so that conflicts can be
// detected. It skips the NodeConfigs for which includes returns false.
func (d documents) claim(registry *claims.Registry, includes func(*Config) bool) {
	entries := make([]claims.Entry, 0, len(d.configs))

	for i, c := range d.configs {
		if c != nil && includes(c) {
			entries = append(entries, claims.Entry{ID: d.id(i), Claimant: c.Claimant()})
		}
	}

	registry.SetAll(entries)
}

// dependOnHost reports whether any NodeConfig has to be resolved for the node.
func (d documents) dependOnHost() bool {
	return slices.ContainsFunc(d.configs, func(c *Config) bool { return c != nil && c.depends })
}

// resolve replaces the NodeConfigs with their content for this node.
func (d documents) resolve(in Inputs, env plugin.Env) {
	for i, document := range d.read {
		if document != nil {
			d.configs[i] = document.Resolve(in, env.Handlers)
		}
	}
}

// targets returns the targets for the documents of a CLI command. There is one for every NodeConfig, every invalid
// ConfigMap or Secret, and every NodeConfig that was deleted from a given folder. A read-only command also gets targets
// for the objects that pruning had to leave on the host. The targets share one Applier, whose Tree remains open because
// the targets use it.
func targets(ctx context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	a, err := OpenApplier(env)
	if err != nil {
		return nil, err
	}

	if env.ReadOnly {
		a.Tree.RememberRoutes()
	}

	set := read(ctx, env, docs)

	if file := settings(env).Facts; file != "" || set.dependOnHost() {
		f, overridden, err := CollectFacts(ctx, &a.Tree.View, file)
		if err != nil {
			return nil, err
		}

		WarnOverridden(env.Log, overridden, file)
		set.resolve(Inputs{Facts: f, Find: set.find, Host: a}, env)
	}

	set.configs = append(set.configs, a.deletedFromFolders(ctx, set.configs)...)
	set.claim(a.Claims, func(*Config) bool { return true })
	a.noteArrivals(ctx, set)

	a.cli = true
	a.Verifier.Window = settings(env).StabilityWindow

	if env.ReadOnly {
		a.listed, _ = a.inventory().Files() // each target reports the error when it loads its list
	}

	list := make([]drift.Target, len(set.configs))

	drift.Parallel(len(list), runtime.GOMAXPROCS(0), func(i int) {
		switch c := set.configs[i]; {
		case c != nil:
			list[i] = a.Target(set.id(i), c)
		case set.data[i].Err != nil:
			list[i] = drift.Refused(set.data[i].source, report.Invalid(set.data[i].Err))
		}
	})

	a.listed = nil
	list = slices.DeleteFunc(list, func(target drift.Target) bool { return target == nil })

	if env.ReadOnly {
		list = append(list, a.keptObjects(ctx, set.configs)...)
	}

	return list, nil
}
