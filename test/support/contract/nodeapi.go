package contract

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// JailAgent is an agent for testing the node API.
type JailAgent struct {
	// Start starts an agent on a new host that has the image base/x and no jails. It
	// returns its socket.
	Start func(t *testing.T) string
	// Sleep is a command in the image that runs until it gets a signal.
	Sleep []string
	// Talk is a command in the image that copies stdin to stdout, writes a line to stderr, and
	// exits with status 3.
	Talk []string
	// Kinds and Commands are those of the jail command line. An import of it would link Compose
	// into the tests of every package that has a contract.
	Kinds    []plugin.Kind
	Commands []plugin.Command
}

// NodeAPI runs the contract of the node API, as the kinds and subcommands of the command
// line use it.
func NodeAPI(t *testing.T, a JailAgent) {
	scenarios := []struct {
		name string
		run  func(*apiFixture)
	}{
		{"apply, list and delete", (*apiFixture).life},
		{"a dry run changes nothing", (*apiFixture).dryRun},
		{"a jail that does not start is an error", (*apiFixture).failing},
		{"what cannot change is a conflict and drift", (*apiFixture).immutable},
		{"an address belongs to one jail", (*apiFixture).address},
		{"diff before and after apply", (*apiFixture).diff},
		{"a volume outlives its jail", (*apiFixture).volumes},
		{"exec has streams and an exit code", (*apiFixture).exec},
		{"logs of a jail", (*apiFixture).logs},
	}
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) { s.run(&apiFixture{T: t, agent: a, socket: a.Start(t)}) })
	}
}

type apiFixture struct {
	*testing.T
	agent  JailAgent
	socket string
	out    bytes.Buffer // of the last subcommand
	errs   bytes.Buffer
}

func (a *apiFixture) kind(name string) plugin.Kind {
	a.Helper()
	kinds := a.agent.Kinds

	at := slices.IndexFunc(kinds, func(k plugin.Kind) bool { return k.Name == name })
	if at < 0 {
		a.Fatalf("no kind %s", name)
	}

	return kinds[at]
}

func (a *apiFixture) env() plugin.Env {
	s := a.kind("Jail").Settings()
	a.set(s, "socket", a.socket)

	return plugin.Env{
		Settings: s,
		In:       strings.NewReader(""),
		Out:      &a.out,
		Err:      &a.errs,
		Now:      time.Now,
		Log:      slog.New(slog.DiscardHandler),
	}
}

// doc returns the document of the jail web. old and new are replacements in it.
func (a *apiFixture) doc(change ...string) plugin.Doc {
	a.Helper()

	text := fmt.Sprintf(`apiVersion: keel/v1
kind: Jail
metadata: {name: web}
spec:
  image: base/x
  command: [%s]
  network: {vnet: true, bridge: keel0, address: 10.0.60.5/24}
  resources: {cpu: 1.5, memory: 512M}
  restartPolicy: Always
  volumes: [{name: web-data, mountPath: /var/db, size: 8G}]
`, strings.Join(a.agent.Sleep, ", "))

	v, err := document.ReadOne([]byte(strings.NewReplacer(change...).Replace(text)))
	if err != nil {
		a.Fatal(err)
	}

	return plugin.Doc{Source: "web.yaml", Value: v}
}

func (a *apiFixture) apply(dryRun bool, change ...string) drift.Result {
	a.Helper()
	return ApplyOne(a.Context(), a.kind("Jail"), a.env(), a.doc(change...), dryRun)
}

// ApplyOne sends one document to an agent or server. The error of the result has the exit code.
func ApplyOne(ctx context.Context, kind plugin.Kind, env plugin.Env, doc plugin.Doc, dryRun bool) drift.Result {
	results := report.Results{DryRun: dryRun}
	kind.Apply(ctx, env, []plugin.Doc{doc}, &results)

	printed := results.List[0]
	result := drift.Result{Target: printed.Target, Changed: printed.Changed}

	for _, step := range printed.Steps {
		result.Steps = append(result.Steps, drift.Outcome{Step: drift.Step{Text: step.Text}})
	}

	if printed.Error != "" {
		result.Err = &report.ExitError{Code: results.Code(), Err: errors.New(printed.Error)}
	}

	return result
}

func (a *apiFixture) applied(change ...string) {
	a.Helper()
	if r := a.apply(false, change...); r.Err != nil || !r.Changed {
		a.Fatalf("apply: %+v", r)
	}
}

// fails checks the exit code of an error, and a part of its text.
func (a *apiFixture) fails(err error, code int, text string) {
	a.Helper()
	got := report.ExitFailed
	if exit, ok := errors.AsType[*report.ExitError](err); ok {
		got = exit.Code
	}

	if err == nil || got != code || !strings.Contains(err.Error(), text) {
		a.Errorf("exit %d, want %d and %q: %v", got, code, text, err)
	}
}

// row returns the cells of a listing's first object by heading.
func (a *apiFixture) row(kind, name string) map[string]string {
	a.Helper()

	found, err := a.kind(kind).Get(a.Context(), a.env(), name)
	if err != nil || len(found.Rows) != 2 {
		a.Fatalf("get %s %s: %d rows, %v", kind, name, len(found.Rows), err)
	}

	row := map[string]string{}
	for i, heading := range found.Rows[0] {
		row[heading] = found.Rows[1][i]
	}

	return row
}

// subcommand runs a subcommand with an input. flag is a bool that is set, or empty.
func (a *apiFixture) subcommand(ctx context.Context, in, flag, name string, args ...string) error {
	a.Helper()
	return a.subcommandWith(ctx, strings.NewReader(in), flag, name, args...)
}

func (a *apiFixture) subcommandWith(ctx context.Context, in io.Reader, flag, name string, args ...string) error {
	a.Helper()
	subcommands := a.agent.Commands

	at := slices.IndexFunc(subcommands, func(c plugin.Command) bool { return c.Name == name })
	subcommand := subcommands[at]

	settings := subcommand.Settings()
	a.set(settings, "socket", a.socket)

	if flag != "" {
		a.set(settings, flag, true)
	}

	env := a.env()
	env.Args = args
	env.In = in
	a.out.Reset()
	a.errs.Reset()

	return subcommand.Run(ctx, env, settings)
}

// set sets a setting as a flag of the command line does.
func (a *apiFixture) set(settings any, flag string, value any) {
	a.Helper()
	s := reflect.ValueOf(settings).Elem()
	for _, f := range reflect.VisibleFields(s.Type()) {
		if f.Tag.Get("flag") == flag {
			s.FieldByIndex(f.Index).Set(reflect.ValueOf(value))
			return
		}
	}

	a.Fatalf("no setting %s", flag)
}

func (a *apiFixture) life() {
	a.applied()
	r := a.apply(false)
	if r.Err != nil || r.Changed || r.Target != "jail/web" {
		a.Errorf("apply again: %+v", r)
	}

	for _, name := range []string{"", "web"} {
		row := a.row("Jail", name)

		want := map[string]string{
			"NAME":      "web",
			"PHASE":     "Running",
			"RESTARTS":  "0",
			"ADDRESS":   "10.0.60.5",
			"IMAGE":     "base/x",
			"CPU":       "1.5",
			"MEMORY":    "512M",
			"VOLUMES":   "web-data",
			"LAST EXIT": "",
		}
		for heading := range row {
			if _, ok := want[heading]; !ok {
				delete(row, heading)
			}
		}

		if diff := cmp.Diff(want, row); diff != "" {
			a.Error(diff)
		}
	}

	remove := a.kind("Jail").Delete
	if err := remove(a.Context(), a.env(), "web"); err != nil {
		a.Fatal(err)
	}

	a.fails(remove(a.Context(), a.env(), "web"), report.ExitNotFound, "web")
	_, err := a.kind("Jail").Get(a.Context(), a.env(), "web")
	a.fails(err, report.ExitNotFound, "web")

	found, err := a.kind("Jail").Get(a.Context(), a.env(), "")
	if err != nil || len(found.Rows) != 1 {
		a.Errorf("%v, %v", found.Rows, err)
	}
}

func (a *apiFixture) dryRun() {
	r := a.apply(true)
	if r.Err != nil || r.Changed || len(r.Steps) == 0 {
		a.Errorf("%+v", r)
	}

	_, err := a.kind("Jail").Get(a.Context(), a.env(), "web")
	a.fails(err, report.ExitNotFound, "web")
	a.applied()

	if r := a.apply(true); r.Err != nil || r.Changed || len(r.Steps) != 0 {
		a.Errorf("after apply: %+v", r)
	}
}

func (a *apiFixture) failing() {
	r := a.apply(false, "base/x", "base/none")
	a.fails(r.Err, report.ExitFailed, "base/none")

	row := a.row("Jail", "web")
	if row["PHASE"] == "Running" || !strings.Contains(row["MESSAGE"], "base/none") {
		a.Errorf("%v", row)
	}
}

func (a *apiFixture) immutable() {
	a.applied()
	a.fails(a.apply(false, "8G", "7G").Err, report.ExitConflict, "spec.volumes")
	a.fails(a.apply(true, "8G", "7G").Err, report.ExitConflict, "spec.volumes")

	warned := func(f drift.Finding) bool {
		return f.Verdict == drift.Drift && strings.Contains(f.Note, "cannot change")
	}

	if r := a.compare("8G", "7G"); !slices.ContainsFunc(r.Before, warned) {
		a.Errorf("no drift has a note: %+v", r.Before)
	}
}

func (a *apiFixture) address() {
	a.applied()
	a.fails(a.apply(false, "name: web}", "name: web2}", "web-data", "web2-data").Err, report.ExitConflict, "10.0.60.5")
}

func (a *apiFixture) compare(change ...string) drift.Result {
	a.Helper()

	targets, err := a.kind("Jail").Targets(a.Context(), a.env(), []plugin.Doc{a.doc(change...)})
	if err != nil || len(targets) != 1 {
		a.Fatalf("%v, %v", targets, err)
	}

	return drift.Check(a.Context(), targets[0])
}

func (a *apiFixture) diff() {
	if r := a.compare(); r.Err != nil || r.Before.Count(drift.Drift) == 0 {
		a.Errorf("before apply: %+v", r)
	}

	a.applied()
	r := a.compare()
	if r.Err != nil || !r.Before.InSync() || r.Before.Count(drift.Same) == 0 {
		a.Errorf("after apply: %+v", r)
	}

	if r := a.compare("512M", "1G"); r.Err != nil || r.Before.Count(drift.Drift) == 0 {
		a.Errorf("with another limit: %+v", r)
	}
}

func (a *apiFixture) volumes() {
	a.applied()
	want := map[string]string{"NAME": "web-data", "SIZE": "8G", "JAILS": "web"}
	if diff := cmp.Diff(want, a.row("Volume", "")); diff != "" {
		a.Error(diff)
	}

	remove := func(flag string) error { return a.subcommand(a.Context(), "", flag, "volume rm", "web-data") }
	a.fails(remove(""), report.ExitUsage, "--yes")
	a.fails(remove("yes"), report.ExitConflict, "web")

	if err := a.kind("Jail").Delete(a.Context(), a.env(), "web"); err != nil {
		a.Fatal(err)
	}

	if row := a.row("Volume", "web-data"); row["JAILS"] != "" {
		a.Errorf("%v", row)
	}

	if err := remove("yes"); err != nil || a.out.String() != "deleted   volume/web-data\n" {
		a.Errorf("%v; %q", err, a.out.String())
	}

	a.fails(remove("yes"), report.ExitNotFound, "web-data")
}

func (a *apiFixture) exec() {
	talk := append([]string{"web"}, a.agent.Talk...)
	a.fails(a.subcommand(a.Context(), "", "", "exec", talk...), report.ExitNotFound, "web")
	a.applied()
	err := a.subcommand(a.Context(), "hello\n", "", "exec", talk...)
	a.fails(err, 3, "exit 3")

	if a.out.String() != "hello\n" || strings.Count(a.errs.String(), "\n") != 1 {
		a.Errorf("output %q, errors %q", a.out.String(), a.errs.String())
	}

	a.fails(a.subcommand(a.Context(), "", "tty", "exec", talk...), report.ExitUsage, "not a terminal")

	ctx, cancel := context.WithTimeout(a.Context(), 100*time.Millisecond)
	defer cancel()

	in, never := io.Pipe() // the command waits for input
	defer never.Close()    //nolint:errcheck // ends the copying

	if err := a.subcommandWith(ctx, in, "", "exec", talk...); err == nil || ctx.Err() == nil {
		a.Errorf("ended before it was interrupted, or without an error: %v", err)
	}
}

func (a *apiFixture) logs() {
	a.fails(a.subcommand(a.Context(), "", "", "logs", "web"), report.ExitNotFound, "web")
	a.applied()

	if err := a.subcommand(a.Context(), "", "", "logs", "web"); err != nil {
		a.Error(err)
	}

	ctx, cancel := context.WithTimeout(a.Context(), 100*time.Millisecond)
	defer cancel()

	if err := a.subcommand(ctx, "", "follow", "logs", "web"); err != nil || ctx.Err() == nil {
		a.Errorf("follow ended before it was stopped, or with an error: %v", err)
	}
}
