package revert

import (
	"context"
	"errors"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// onePackage is a handler for a package and for the check of a file.
type onePackage struct {
	handler.Handler
	state handler.ObjectState

	previewErr error
	restoreErr error
}

func (*onePackage) Params() []handler.Param { return nil }

func (*onePackage) Describe(map[string]string) handler.Resource {
	return handler.Manages(handler.Object{ID: handler.Claim{Kind: handler.KindPackage, Name: "sudo"}})
}

func (p *onePackage) Capture(context.Context, handler.Request) (handler.ObjectState, error) {
	return p.state, nil
}

func (p *onePackage) PreviewPrune(context.Context, handler.Request, []handler.ObjectState) (handler.Preview, error) {
	return handler.Preview{}, p.previewErr
}

func (p *onePackage) Restore(_ context.Context, _ handler.Call, states []handler.ObjectState) error {
	if p.restoreErr == nil {
		p.state = states[0]
	}

	return p.restoreErr
}

func (*onePackage) Check(context.Context, handler.Call, string, string) error {
	return errors.New("typo")
}

func (p *onePackage) in(o Options) Options {
	o.Handlers = plugin.NewRegistry[handler.Handler]("handler")
	o.Handlers.Register("package", p)

	return o
}

func TestPlan_ofAPackageAndItsConfiguration(t *testing.T) {
	absent := handler.ObjectState{"ensure": "absent"}
	left := map[string]string{"sudo": handler.ObjectState{}.Digest()}
	held := onePackage{state: handler.ObjectState{"hold": "true"}}
	needed := &handler.KeptError{Reason: "others need it"}

	for name, tt := range map[string]struct {
		pkg        onePackage
		options    Options
		wantAbsent bool
		wantConfig string
		wantErr    string
	}{
		"undone":             {wantAbsent: true, wantConfig: "old\n"},
		"rolled back":        {options: Options{Mode: Rollback}, wantAbsent: true, wantConfig: "old\n"},
		"needed":             {pkg: onePackage{previewErr: needed}, wantConfig: "password", wantErr: "others need it"},
		"needed, by force":   {pkg: onePackage{previewErr: needed}, options: Options{Mode: Overwrite}, wantConfig: "old\n", wantErr: "need it"},
		"needed, found late": {pkg: onePackage{restoreErr: needed}, wantConfig: "old\n", wantErr: ErrUnconfigured.Error()},
		"held since":         {pkg: held, wantConfig: "password", wantErr: changedSince},
		"held, by force":     {pkg: held, options: Options{Mode: Overwrite}, wantAbsent: true, wantConfig: "old\n"},
		"declared by another": {
			options:    Options{Needed: func(*host.UndoRecord) string { return "b declares it" }},
			wantConfig: "password", wantErr: "b declares it",
		},
		"was removed": {
			pkg: onePackage{state: absent}, options: Options{Mode: Rollback},
			wantAbsent: true, wantConfig: "old\n", wantErr: "has no copy of the package",
		},
	} {
		t.Run(name, func(t *testing.T) {
			earlier := absent
			if tt.pkg.state.Absent() {
				earlier = handler.ObjectState{}
			}

			f := newFixture(t)
			f.Write("/usr/bin/sudo", "")
			f.add(host.UndoRecord{Reversal: &host.Reversal{Handler: "package", Objects: []map[string]string{earlier}, Left: left}})
			f.Must(f.Put(f, "/a", "password"))

			p := f.plan(tt.pkg.in(tt.options))
			if _, err := p.Draft().Stat("/usr/bin/sudo"); err == nil && tt.wantErr == "" {
				t.Error("the guard would not see that sudo goes")
			}

			errs := p.Apply(t.Context(), nil)
			f.ExpectError(errors.Join(append(errs, p.Problems()...)...), tt.wantErr)

			if f.Expect("/a", tt.wantConfig); tt.pkg.state.Absent() != tt.wantAbsent {
				t.Errorf("the package is %v", tt.pkg.state)
			}
		})
	}
}

func TestPlan_validatesUnlessForced(t *testing.T) {
	f := newFixture(t)

	f.Must(f.Put(host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.Reversal = &host.Reversal{Handler: "package", Validator: "check"}
		return f.Record(ctx, c)
	}), "/a", "new"))

	f.ExpectError(f.revert(new(onePackage).in(Options{})), "typo")
	f.Expect("/a", "new")

	f.Must(f.revert(Options{Mode: Overwrite}))
	f.Expect("/a", "old\n")
}

func TestEdit_damagesNoStructuredFile(t *testing.T) {
	edit := Edit{Path: "/a.yaml", Before: []byte("a: 1\n"), After: []byte("a: 1\nt:\n  b: 1\n")}

	for added, wantErr := range map[string]bool{"  c: 1\n": true, "c: 1\n": false} {
		if _, err := edit.Revert([]byte(string(edit.After) + added)); (err != nil) != wantErr {
			t.Errorf("%q: got %v", added, err)
		}
	}
}

func TestPlan_aRollbackKeepsTrackOfAPackageThatStays(t *testing.T) {
	for pkg, want := range map[*onePackage]string{
		{}:                                 "missing",
		{previewErr: &handler.KeptError{}}: "installed",
		{restoreErr: errors.New("failed")}: "installed",
	} {
		f := newFixture(t)
		track := func(content string) {
			f.Must(handler.NewExecutor(f.Root, f.Tree, f).WithUndo(f).PreserveTracking(t.Context(), own))
			f.Write(own, content)
		}

		track("listed")
		f.add(host.UndoRecord{Reversal: &host.Reversal{Handler: "package", Objects: []map[string]string{{"ensure": "absent"}}}})
		track("installed")

		_ = f.revert(pkg.in(Options{Mode: Rollback}))
		f.Expect(own, want)
	}
}

// Without its package, an undo script such as ufw disable would fail, and leave the firewall enabled for the next boot.
func TestPlan_runsAnUndoScriptBeforeItRemovesAPackage(t *testing.T) {
	for _, mode := range []Mode{KeepLater, Rollback} {
		f := newFixture(t)
		pkg := new(onePackage)

		track := func(content string) {
			f.Must(handler.NewExecutor(f.Root, f.Tree, f).WithUndo(f).PreserveTracking(t.Context(), own))
			f.Write(own, content)
		}

		track("listed")
		f.Must(f.Put(f, "/a", "new"))
		f.add(host.UndoRecord{Reversal: &host.Reversal{Handler: "package", Objects: []map[string]string{{"ensure": "absent"}}}})
		track("installed")
		f.add(host.UndoRecord{Command: []string{"script"}, Deferred: true, Subject: "command fw"})
		f.add(host.UndoRecord{Command: []string{"repeated"}, Deferred: true, Repeat: true})

		f.OnCommand = func(c command.Cmd) ([]byte, error) {
			f.Expect("/a", "old\n")

			if isScript := c.Argv[0] == "script"; pkg.state.Absent() == isScript {
				t.Errorf("%s has run while the package was %v", c, pkg.state)
			}

			if !pkg.state.Absent() && f.Read(own) == "missing" {
				t.Error("after a kill at this point, pruning would not find the package")
			}

			return nil, nil
		}

		f.Must(f.revert(pkg.in(Options{Mode: mode})))
		f.Expect(own, "missing")

		if f.Ran() != "script; repeated" {
			t.Errorf("ran %q", f.Ran())
		}
	}
}
