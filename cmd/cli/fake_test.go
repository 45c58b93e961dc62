package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// fixture wires the CLI to a fake backend that manages an in-memory host.
type fixture struct {
	t    *testing.T
	uid  int
	in   io.Reader
	dir  string // an empty directory: the root, and the place for documents
	ctx  context.Context
	mu   sync.Mutex
	have map[string]string
	// Settings and Env passed to the last backend command.
	settings   any
	env        plugin.Env
	during     func()            // called within a step
	looking    func()            // called within Observe
	onValidate func()            // called within Validate and Targets
	handlers   []handler.Handler // of the real binary, in addition to its own
	elapsed    time.Duration     // total time of waiting
	waiting    func()            // called when a command starts to wait
}

func (f *fixture) now() time.Time { return time.Unix(1, 0).Add(f.elapsed) }

// after returns at once and adds d to elapsed.
func (f *fixture) after(d time.Duration) <-chan time.Time {
	f.elapsed += d
	over := make(chan time.Time, 1)
	over <- f.now()
	if f.waiting != nil {
		f.waiting()
	}
	return over
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, in: strings.NewReader(""), dir: t.TempDir(), ctx: t.Context(), have: map[string]string{}}
	t.Setenv("KEEL_CONFIG", f.write("keel.conf", ""))
	return f
}

// write writes a file below the fixture's directory and returns its path.
func (f *fixture) write(name, content string) string {
	f.t.Helper()
	path := filepath.Join(f.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		f.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		f.t.Fatal(err)
	}
	return path
}

// run executes a command line.
func (f *fixture) run(args ...string) (code int, stdout, stderr string) {
	f.t.Helper()
	var out, errs safeBuffer
	code = f.app(&out, &errs, args...).run(f.ctx)
	return code, out.String(), errs.String()
}

func (f *fixture) app(out, errs io.Writer, args ...string) *app {
	return &app{
		set: f.set(), args: args, in: f.in,
		out: output.NewStream(out), err: errs,
		now: f.now, after: f.after, uid: f.uid,
	}
}

// safeBuffer may be written concurrently, by goroutines that a command abandoned.
type safeBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *safeBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(p)
}

func (s *safeBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.String()
}

func (f *fixture) set() plugin.Set {
	// Most tests give --root to every kind. binding_test.go tests the refusals with the real kinds.
	hostFlags := []string{"root", "exec-mode", "confirm-within"}

	backends := plugin.NewRegistry[plugin.Backend]("backend")
	backends.Register("notes", plugin.Backend{
		Name: "notes", Summary: "notes in a map",
		Kinds: []plugin.Kind{
			{Name: "Note", Validate: f.validate, Targets: f.targets, BindingFlags: hostFlags},
			{Name: "Instance", Validate: f.validate, Targets: f.instance, BindingFlags: hostFlags},
			{Name: "Order", Plural: "orders", Settings: f.shop, Validate: f.validate, Apply: f.submit, Get: f.get, Delete: f.remove, BindingFlags: hostFlags},
			{Name: "Bill", Plural: "bills", Settings: f.shop, Get: f.get},
		},
		Commands: []plugin.Command{
			{Name: "note-agent", Summary: "keep notes", Args: "[NOTE...]", Settings: func() any { return &agentSettings{Dir: "/notes", Every: time.Minute, Count: 3, Root: f.dir} }, Run: f.runCommand,
				Complete: func(_ context.Context, _ plugin.Env, settings any) []string {
					return []string{settings.(*agentSettings).Dir}
				}},
			{Name: "note apply", Summary: "apply a note", Args: "[NOTE...]", Run: f.runCommand},
			{Name: "serve", Summary: "serve notes", Settings: func() any { return &noteServer{Port: 1} }, Run: f.runCommand},
			{Name: "print", Summary: "print notes", Run: f.runCommand},
		},
	})
	backends.Register("sheets", plugin.Backend{
		Name: "sheets", Summary: "sheets of paper",
		Commands: []plugin.Command{
			{Name: "serve", Summary: "serve sheets", Settings: func() any { return &sheetServer{} }, Run: f.runCommand},
			{Name: "print", DefaultBackend: "sheets", Summary: "print sheets", Settings: func() any { return &sheetServer{} }, Run: f.runCommand},
			{Name: "sell", DefaultBackend: "stones", Summary: "sell sheets", Settings: func() any { return &sheetServer{} }, Run: f.runCommand},
		},
	})
	handlers := plugin.NewRegistry[handler.Handler]("handler")
	handlers.Register("stamp", handler.Adapt(stamp{}))
	return plugin.Set{Backends: backends, Handlers: handlers}
}

type common struct {
	Verbose bool `flag:"verbose" usage:"say more"`
}

type agentSettings struct {
	common
	Dir   string        `flag:"dir" usage:"read notes from here"`
	Every time.Duration `flag:"every" usage:"time between two passes"`
	Count int           `flag:"count" usage:"how many"`
	Tags  []string      `flag:"tag" usage:"only these"`
	Root  string        `flag:"root" usage:"the machine"`
	inner string        // without a tag: not a setting
}

func (s *agentSettings) Host() (root, execMode string) { return s.Root, "" }

type noteServer struct {
	Port int  `flag:"port" env:"NOTE_PORT" usage:"listen here"`
	Once bool `flag:"once" env:"ONESHOT" usage:"serve one note"`
}

type sheetServer struct {
	Paper string `flag:"paper" usage:"format" enum:"a4|letter"`
}

func (f *fixture) runCommand(_ context.Context, env plugin.Env, settings any) error {
	f.env, f.settings = env, settings
	env.Log.Info("ran", "args", env.Args)
	switch strings.Join(env.Args, " ") {
	case "fail":
		return &report.ExitError{Code: 31, Err: errors.New("conflict")}
	case "give up":
		return fmt.Errorf("wait for a part of it: %w", context.Canceled)
	}
	return nil
}

// note is the document type of the fake backend.
type note struct {
	Kind    string  `yaml:"kind"`
	Version int     `yaml:"version"`
	Name    string  `yaml:"name"`
	Want    *string `yaml:"want"` // nil: compared but not applied
	Invalid string  `yaml:"invalid"`
	Broken  string  `yaml:"broken"` // error of Observe
	Unknown string  `yaml:"unknown"`
	Skip    string  `yaml:"skip"`   // why it is not compared
	Remark  string  `yaml:"remark"` // note on the drift
	Odd     string  `yaml:"odd"`    // text of a warning
	Wait    string  `yaml:"wait"`   // reason to wait, for as long as have contains it
	Fail    string  `yaml:"fail"`
	Caches  bool    `yaml:"caches"` // cache the first observation until Forget
}

func parse(doc plugin.Doc) (n note, err error) {
	if err := (apidoc.Decoder{Optional: true}).Decode(doc.Value, &n).Err(); err != nil {
		return n, &report.ExitError{Code: 2, Err: err}
	}
	if n.Invalid != "" {
		var errs []error
		for text := range strings.SplitSeq(n.Invalid, ",") {
			errs = append(errs, errors.New(text))
		}
		return n, &report.ExitError{Code: 3, Err: errors.Join(errs...)}
	}
	return n, nil
}

func (n note) warn(env plugin.Env, doc plugin.Doc) {
	if n.Odd != "" {
		env.Log.Warn("remarkable", "source", doc.Source, "remark", n.Odd)
	}
}

func (f *fixture) validate(_ context.Context, env plugin.Env, docs []plugin.Doc) []error {
	if f.onValidate != nil {
		f.onValidate()
	}
	errs := make([]error, len(docs))
	for i, doc := range docs {
		n, err := parse(doc)
		errs[i] = err
		n.warn(env, doc)
	}
	return errs
}

func (f *fixture) targets(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	f.env = env
	if f.onValidate != nil {
		f.onValidate()
	}
	var targets []drift.Target
	for _, doc := range docs {
		n, err := parse(doc)
		n.warn(env, doc)
		t := &noteTarget{f, n, err}
		if err != nil {
			n.Name = doc.Source
			targets = append(targets, readOnlyTarget{&noteTarget{f, n, err}})
			continue
		}
		if n.Want == nil {
			targets = append(targets, readOnlyTarget{t})
			continue
		}
		if n.Caches {
			targets = append(targets, &caching{Planner: t})
			continue
		}
		targets = append(targets, t)
	}
	return targets, nil
}

// caching is a target that caches its first observation.
type caching struct {
	drift.Planner
	declared, observed drift.State
}

func (c *caching) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if c.declared == nil {
		c.declared, c.observed, err = c.Planner.Observe(ctx)
	}
	return c.declared, c.observed, err
}

func (c *caching) Forget() { c.declared = nil }

func (c *caching) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	c.Forget() // a change follows
	return c.Planner.Plan(ctx, r)
}

// readOnlyTarget is a target without a plan.
type readOnlyTarget struct{ drift.Target }

func (f *fixture) instance(_ context.Context, _ plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	n, err := parse(docs[0])
	if err == nil && n.Version != 1 {
		err = &report.ExitError{Code: 3, Err: errors.New("version: must be 1")}
	}
	if err != nil {
		return nil, err
	}
	n.Name = "instance"
	return []drift.Target{readOnlyTarget{&noteTarget{f, n, nil}}}, nil
}

// shop has the settings of Orders and Bills, which go to an agent.
type shop struct {
	Address string        `flag:"shop" env:"KEEL_SHOP" for:"apply|diff|get|delete" usage:"address of the shop"`
	Wait    time.Duration `flag:"order-timeout" for:"apply" usage:"wait for the order"`
}

func (f *fixture) shop() any { return &shop{Address: "here"} }

func (f *fixture) submit(_ context.Context, env plugin.Env, docs []plugin.Doc, results *report.Results) {
	for _, doc := range docs {
		results.Add(f.order(env, doc, results.DryRun))
	}
}

func (f *fixture) order(env plugin.Env, doc plugin.Doc, dryRun bool) drift.Result {
	f.env = env
	n, err := parse(doc)
	r := drift.Result{Target: "order/" + n.Name, Err: err, Changed: f.have[n.Name] == "" && !dryRun}
	switch {
	case n.Fail != "":
		r.Err = &report.ExitError{Code: report.ExitConflict, Err: errors.New(n.Fail)}
	case n.Broken != "":
		r.Err = &report.ExitError{Code: report.ExitUnreachable, Err: errors.New(n.Broken)}
	case f.have[n.Name] == "":
		r.Steps = []drift.Outcome{{Step: drift.Step{Text: "order " + n.Name}, Changed: !dryRun}}
	}
	if r.Err == nil && r.Changed {
		f.have[n.Name] = "ordered"
	}
	return r
}

func (f *fixture) get(_ context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	f.env = env
	if name != "" && f.have[name] == "" {
		return plugin.Listing{}, &report.ExitError{Code: report.ExitNotFound, Err: fmt.Errorf("no order is called %s", name)}
	}
	l := plugin.Listing{Rows: [][]string{{"NAME", "STATE", "NOTE"}}, Wide: []string{"NOTE"}}
	for _, n := range slices.Sorted(maps.Keys(f.have)) {
		if name == "" || n == name {
			objects, _ := l.Object.([]map[string]string)
			l.Rows, l.Object = append(l.Rows, []string{n, f.have[n], ""}), append(objects, map[string]string{"name": n})
		}
	}
	return l, nil
}

func (f *fixture) remove(ctx context.Context, env plugin.Env, name string) error {
	_, err := f.get(ctx, env, name)
	delete(f.have, name)
	return err
}

type noteTarget struct {
	b   *fixture
	n   note
	err error
}

func (t *noteTarget) ID() string { return t.n.Name }

func (t *noteTarget) Observe(context.Context) (declared, observed drift.State, err error) {
	if t.b.looking != nil {
		t.b.looking()
	}
	t.b.mu.Lock()
	defer t.b.mu.Unlock()
	if t.err != nil {
		return nil, nil, t.err
	}
	if t.n.Broken != "" {
		return nil, nil, errors.New(t.n.Broken)
	}
	var want any
	if t.n.Want != nil {
		want = *t.n.Want
	}
	path := drift.Path{t.n.Name, "text"}
	if t.n.Kind == "Note" {
		path = drift.Path{"text"}
	}
	if t.n.Skip != "" {
		want = drift.Skip{Reason: t.n.Skip}
	}
	declared = drift.State{{Path: path, Value: want}}
	var have any
	if text, ok := t.b.have[t.n.Name]; ok {
		have = text
	}
	if t.n.Unknown != "" {
		have = drift.Unknown{Kind: drift.Permission, Reason: t.n.Unknown}
	}
	return declared, drift.State{{Path: path, Value: have, Note: t.n.Remark}}, nil
}

func (t *noteTarget) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	if _, there := t.b.have[t.n.Wait]; there {
		return nil, &drift.Wait{Until: t.b.now().Add(5 * time.Second), Reason: t.n.Wait + " is there", GiveUp: time.Minute}
	}
	return []drift.Step{{
		Text:   fmt.Sprintf("write %s %q", t.n.Name, *t.n.Want),
		Writes: []drift.Path{{}},
		Do: func(ctx context.Context) (bool, error) {
			if t.b.during != nil {
				t.b.during()
			}
			if t.n.Fail != "" {
				return false, errors.New(t.n.Fail)
			}
			t.b.mu.Lock()
			defer t.b.mu.Unlock()
			t.b.have[t.n.Name] = *t.n.Want
			return true, ctx.Err()
		},
	}}, nil
}

type stamp struct{}

func (stamp) Name() string                                                    { return "stamp" }
func (stamp) Validate(map[string]string) error                                { return nil }
func (stamp) Ensure(context.Context, string, map[string]string) (bool, error) { return false, nil }
func (stamp) Describe(map[string]string) handler.Resource                     { return handler.Resource{} }
func (stamp) Params() []handler.Param {
	return []handler.Param{
		{Name: "path", Kind: "path", Required: true, Help: "where"},
		{Name: "ink", Kind: "enum:blue|black", Default: "blue", Help: "colour of the ink; either is kept dry, in the dark, and far away from whatever the pen may be"},
	}
}
