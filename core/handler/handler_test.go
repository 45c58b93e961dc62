package handler

import (
	stdcmp "cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// lamp is a handler whose machine is a switch. Its query goes through the machine, so a
// stale cached result would show.
type lamp struct {
	on      *bool
	fail    error
	queries *int
}

func (lamp) Name() string { return "lamp" }

func (lamp) Validate(map[string]string) error { return nil }

func (l lamp) Ensure(context.Context, Call) (bool, error) {
	if l.fail != nil {
		return false, l.fail
	}
	changed := !*l.on
	*l.on = true
	return changed, nil
}

func (l lamp) Observe(ctx context.Context, req Request) (declared, observed drift.State, err error) {
	out, err := req.Query.Run(ctx, command.Cmd{Argv: []string{"lamp", "status"}, Query: true})
	if err != nil {
		return nil, nil, err
	}
	path := drift.Path{"on"}
	return drift.State{{Path: path, Value: "true"}}, drift.State{{Path: path, Value: string(out)}}, nil
}

func (lamp) Params() []Param { return []Param{{Name: "color"}, {Name: "watts"}} }

func (lamp) Describe(map[string]string) Resource {
	return Manages(Object{ID: Claim{Kind: "lamp", Name: "desk"}, Also: []Claim{File("/dev/lamp")}})
}

// Run responds to the query.
func (l lamp) Run(context.Context, command.Cmd) ([]byte, error) {
	*l.queries++
	return fmt.Append(nil, *l.on), nil
}

func newLamp() lamp { return lamp{on: new(bool), queries: new(int)} }

// target returns the lamp as a target on an empty machine. Its notes go to note.
func (l lamp) target(t *testing.T, h Handler, note func(sentence string)) drift.Planner {
	t.Helper()
	root := t.TempDir()
	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return NewExecutor(root, tree, l).Target(Spec{ID: "desk", Handler: h, Note: note})
}

// simple is a lamp that cannot observe.
type simple struct{ lamp }

func (s simple) Ensure(ctx context.Context, root string, _ map[string]string) (bool, error) {
	if root == "" {
		return false, errors.New("no root")
	}
	return s.lamp.Ensure(ctx, Call{})
}

func TestTarget_ensuresAndObservesAgain(t *testing.T) {
	l := newLamp()
	target := l.target(t, l, nil)
	res := drift.Ensure(t.Context(), target, drift.Options{})
	if res.Err != nil || !res.Changed || res.After.Count(drift.Same) != 1 {
		t.Errorf("first run: %+v", res)
	}
	if *l.queries != 2 {
		t.Errorf("%d queries, want one before and one after", *l.queries)
	}
	if got, want := res.Steps[0].Step.Text, "ensure lamp desk (on)"; got != want {
		t.Errorf("step %q, want %q", got, want)
	}
	res = drift.Ensure(t.Context(), target, drift.Options{})
	if res.Err != nil || res.Changed || res.Steps != nil || *l.queries != 2 {
		t.Errorf("second run: %+v, %d queries", res, *l.queries)
	}
}

func TestTarget_reportsRemoval(t *testing.T) {
	none := drift.Finding{Path: drift.Path{"content"}, Verdict: drift.Drift, Observed: "x"}
	some := drift.Finding{Path: drift.Path{"mode"}, Verdict: drift.Same, Declared: "0644", Observed: "0644"}
	stranger := drift.Finding{Path: drift.Path{"z"}, Verdict: drift.NotDeclared, Observed: "z"}
	for want, r := range map[string]drift.Report{
		"remove lamp desk (content)": {none, stranger},
		"ensure lamp desk (content)": {none, some},
	} {
		steps, err := newLamp().target(t, newLamp(), nil).Plan(t.Context(), r)
		if err != nil || len(steps) != 1 || steps[0].Text != want {
			t.Errorf("got %+v, %v, want %q", steps, err, want)
		}
	}
}

// recorder is a handler that reports what it received.
type recorder struct {
	lamp
	look func(Request)
	call func(Call) error
}

func (rec recorder) Observe(_ context.Context, r Request) (declared, observed drift.State, err error) {
	rec.look(r)
	return drift.State{{Path: drift.Path{"on"}, Value: true}}, drift.State{{Path: drift.Path{"on"}, Value: false}}, nil
}

func (rec recorder) Ensure(_ context.Context, c Call) (bool, error) { return false, rec.call(c) }

// A Request cannot change anything. A Call can, and its notes reach the operator.
func TestTarget_requestsAndCalls(t *testing.T) {
	l := newLamp()
	var notes []string
	on := command.Cmd{Argv: []string{"lamp", "on"}}
	h := recorder{lamp: l}
	h.look = func(look Request) {
		if _, err := look.Query.Run(t.Context(), on); err == nil {
			t.Error("a mutating command ran during observation")
		}
		if free, err := look.Unclaimed([]string{"/f"}); len(free) != 1 || err == nil {
			t.Errorf("of others nothing is known, got %q, %v", free, err)
		}
		if look.ID != "desk" {
			t.Errorf("ID %q", look.ID)
		}
	}
	h.call = func(c Call) error {
		if _, err := c.Run.Run(t.Context(), on); err != nil {
			t.Errorf("a command of a call: %v", err)
		}
		c.Note("it flickers")
		return &drift.Wait{Reason: "the fuse is out"}
	}
	res := drift.Ensure(t.Context(), l.target(t, h, func(sentence string) { notes = append(notes, sentence) }), drift.Options{})
	if wait := (*drift.Wait)(nil); !errors.As(res.Err, &wait) || wait.Reason != "the fuse is out" {
		t.Errorf("got %v, want the Wait", res.Err)
	}
	if diff := cmp.Diff([]string{"it flickers"}, notes); diff != "" {
		t.Error(diff)
	}
}

func TestAdapt_isUnknownUntilEnsured(t *testing.T) {
	l := newLamp()
	target := l.target(t, Adapt(simple{l}), nil)
	if res := drift.Check(t.Context(), target); res.Err == nil || res.Before[0].Verdict != drift.Unreadable {
		t.Errorf("a check: %+v", res)
	}
	for i, changed := range []bool{true, false} {
		res := drift.Ensure(t.Context(), target, drift.Options{})
		if res.Err != nil || res.Changed != changed || res.After.Count(drift.Same) != 1 {
			t.Errorf("run %d: %+v", i, res)
		}
	}
	if res := drift.Check(t.Context(), target); res.Err == nil {
		t.Error("an old Ensure responded a new check")
	}
	if res := drift.Ensure(t.Context(), target, drift.Options{DryRun: true}); res.Err == nil || res.Changed {
		t.Errorf("dry run: %+v", res)
	}
	l.fail = errors.New("no current")
	res := drift.Ensure(t.Context(), l.target(t, Adapt(simple{l}), nil), drift.Options{})
	if want := "no current"; fmt.Sprint(res.Err) != want {
		t.Errorf("got %v, want %s", res.Err, want)
	}
}

// systemctl responds with its text.
type systemctl string

func (s systemctl) Run(context.Context, command.Cmd) ([]byte, error) {
	if s == "" {
		return nil, errors.New("no response")
	}
	return []byte(s), nil
}

func TestRequest_unfinished(t *testing.T) {
	for _, tt := range []struct {
		name     string
		there    bool // the unit's file
		response systemctl
		want     string
	}{
		{"never started", false, "", ""},
		{"it runs", true, "ActiveState=active\n", "unit keel-x.service is still running: retry after it exits; see systemctl status keel-x.service"},
		{"it has just ended", true, "ActiveState=inactive\n", ""},
		{"it has failed", true, "ActiveState=failed\n", ""},
		{"systemctl fails", true, "", "no response"},
	} {
		tree, err := host.OpenTree(t.TempDir())
		if err == nil && tt.there {
			_, err = tree.Put(t.Context(), "/run/systemd/transient/keel-x.service", strings.NewReader(""), host.Attr{Parents: 0o755})
		}
		if err != nil {
			t.Fatal(err)
		}
		err = (Request{Files: &tree.View, Query: tt.response}).CheckIdle(t.Context(), "keel-x")
		if got := fmt.Sprint(err); got != stdcmp.Or(tt.want, "<nil>") {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestListed(t *testing.T) {
	words := strings.Fields("a b c d e f g h i j k l")
	for n, want := range map[int]string{0: "", 1: "a", 10: "a, b, c, d, e, f, g, h, i, j", 12: "a, b, c, d, e, f, g, h, i, j and 2 more"} {
		if got := Listed(words[:n]); got != want {
			t.Errorf("%d words: %q, want %q", n, got, want)
		}
	}
}
