package contract

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// Packages is a machine with a package manager, without any of the following packages.
// Its repository has keel-tool in versions 1 and 2; keel-user, which depends on
// keel-tool; and keel-rival, which conflicts with it. keel-tool also provides
// keel-virtual.
type Packages struct {
	Handler handler.Handler
	Root    string
	Run     command.Runner
	// Version returns a version as the package manager formats it: "2" becomes "2-1".
	Version func(string) string
	// Publish adds version 3 of keel-tool to the repository. The machine's lists do not
	// contain it yet.
	Publish func(t testing.TB)
	// Whole, if set, is the error of a package manager that refreshes its lists only
	// when it upgrades the whole system.
	Whole string
}

// PackageManager runs the contract of package managers through their handler. Each step
// depends on the previous ones.
func PackageManager(t *testing.T, p Packages) {
	one := p.Version("1")
	two := p.Version("2")
	three := p.Version("3")
	type params = map[string]string

	type state struct {
		version any // nil: not installed
		held    any
	}

	installed := map[string]state{} // by package

	steps := []struct {
		name    string
		params  params
		want    state  // of the package afterwards, if anything changes
		same    bool   // nothing changes, without an error
		wantErr string // nothing changes then
		lists   bool   // the step needs refreshed lists
	}{
		{name: "install", params: params{}, want: state{two, false}},
		{name: "install what is there", params: params{}, same: true},
		{name: "an older version by a pattern", params: params{"version": "1*"}, want: state{one, false}},
		{name: "the version that it is", params: params{"version": one}, same: true},
		{name: "a newer version", params: params{"version": two}, want: state{two, false}},
		{name: "hold", params: params{"hold": "true"}, want: state{two, true}},
		{
			name:    "another version of what is held",
			params:  params{"version": one},
			wantErr: "package keel-tool is held at " + two,
		},
		{
			name:    "remove what is held",
			params:  params{"ensure": "absent"},
			wantErr: "package keel-tool is held at " + two,
		},
		{name: "another version to be held", params: params{"version": one, "hold": "true"}, want: state{one, true}},
		{
			name:    "no such version",
			params:  params{"version": "7", "hold": "true"},
			wantErr: "has no version 7 of package keel-tool: use one of " + two + ", " + one,
		},
		{name: "release", params: params{"hold": "false"}, want: state{one, false}},
		{
			name:   "a version that the lists do not have yet",
			params: params{"version": three},
			want:   state{three, false},
			lists:  true,
		},
		{name: "back to one that they have", params: params{"version": two}, want: state{two, false}},
		{
			name:   "the latest, to be held",
			params: params{"ensure": "latest", "hold": "true"},
			want:   state{three, true},
			lists:  true,
		},
		{name: "the latest again", params: params{"ensure": "latest"}, same: true, lists: true},
		{name: "release again", params: params{"hold": "false"}, want: state{three, false}, lists: true},
		{name: "no such package", params: params{"name": "keel-nothing"}, wantErr: "has no package keel-nothing"},
		{
			name:    "a virtual name",
			params:  params{"name": "keel-virtual"},
			wantErr: "keel-virtual is a virtual package: use one of keel-tool",
		},
		{name: "what conflicts with another", params: params{"name": "keel-rival"}, wantErr: "keel-tool"},
		{name: "what needs another", params: params{"name": "keel-user"}, want: state{one, false}},
		{name: "remove what is needed", params: params{"ensure": "absent"}, wantErr: "keel-user"},
		{
			name:   "remove what needs it",
			params: params{"name": "keel-user", "ensure": "absent"},
			want:   state{nil, false},
		},
		{name: "remove", params: params{"ensure": "absent"}, want: state{nil, false}},
		{name: "remove again", params: params{"ensure": "absent"}, same: true},
	}
	for _, step := range steps {
		ok := t.Run(step.name, func(t *testing.T) {
			if step.params["version"] == three && p.Publish != nil {
				p.Publish(t)
			}

			if step.lists && p.Whole != "" {
				if step.params["hold"] == "false" {
					return // the package was not held
				}

				step.same = false
				step.wantErr = p.Whole
			}

			name := step.params["name"]
			if name == "" {
				name = "keel-tool"
				step.params["name"] = name
			}

			machine := Machine(t, p.Root, p.Run)
			target := func(params map[string]string) drift.Planner {
				return machine.Target(handler.Spec{
					ID:      "sample",
					Handler: p.Handler,
					Params:  params,
					Note:    func(s string) { t.Logf("noted: %s", s) },
				})
			}

			r := drift.Ensure(t.Context(), target(step.params), drift.Options{})
			if step.wantErr == "" {
				if r.Err != nil {
					t.Error(r.Err)
				}
			} else if r.Err == nil || !strings.Contains(r.Err.Error(), step.wantErr) {
				t.Errorf("got error %v, want %s", r.Err, step.wantErr)
			}

			change := !step.same && step.wantErr == ""
			if r.Changed != change {
				t.Errorf("changed: %t, want %t", r.Changed, change)
			}
			if change {
				installed[name] = step.want
			}

			_, found := observe(t, target(params{"name": name, "hold": "true"}))
			want := installed[name]
			if want == (state{}) {
				want.held = false
			}

			if got := (state{found[0].Value, found[1].Value}); got != want {
				t.Errorf("it is %+v afterwards, want %+v", got, want)
			}
		})
		if !ok {
			return
		}
	}
}
