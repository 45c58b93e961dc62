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

func (b *apiFixture) kind(name string) plugin.Kind {
	b.Helper()
	kinds := b.agent.Kinds

	at := slices.IndexFunc(kinds, func(k plugin.Kind) bool { return k.Name == name })
	if at < 0 {
		b.Fatalf("no kind %s", name)
	}

	return kinds[at]
}

func (b *apiFixture) env() plugin.Env {
	s := b.kind("Jail").Settings()
	b.set(s, "socket", b.socket)

	return plugin.Env{
		Settings: s,
		In:       strings.NewReader(""),
		Out:      &b.out,
		Err:      &b.errs,
		Now:      time.Now,
		Log:      slog.New(slog.DiscardHandler),
	}
}

// doc returns the document of the jail web. old and new are replacements in it.
func (b *apiFixture) doc(change ...string) plugin.Doc {
	b.Helper()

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
`, strings.Join(b.agent.Sleep, ", "))

	v, err := document.ReadOne([]byte(strings.NewReplacer(change...).Replace(text)))
	if err != nil {
		b.Fatal(err)
	}

	return plugin.Doc{Source: "web.yaml", Value: v}
}

func (b *apiFixture) apply(dryRun bool, change ...string) drift.Result {
	b.Helper()
	return ApplyOne(b.Context(), b.kind("Jail"), b.env(), b.doc(change...), dryRun)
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

func (b *apiFixture) applied(change ...string) {
	b.Helper()
	if r := b.apply(false, change...); r.Err != nil || !r.Changed {
		b.Fatalf("apply: %+v", r)
	}
}

// fails checks the exit code of an error, and a part of its text.
func (b *apiFixture) fails(err error, code int, text string) {
	b.Helper()
	got := report.ExitFailed
	if exit, ok := errors.AsType[*report.ExitError](err); ok {
		got = exit.Code
	}

	if err == nil || got != code || !strings.Contains(err.Error(), text) {
		b.Errorf("exit %d, want %d and %q: %v", got, code, text, err)
	}
}

// row returns the cells of a listing's first object by heading.
func (b *apiFixture) row(kind, name string) map[string]string {
	b.Helper()

	found, err := b.kind(kind).Get(b.Context(), b.env(), name)
	if err != nil || len(found.Rows) != 2 {
		b.Fatalf("get %s %s: %d rows, %v", kind, name, len(found.Rows), err)
	}

	row := map[string]string{}
	for i, heading := range found.Rows[0] {
		row[heading] = found.Rows[1][i]
	}

	return row
}

// subcommand runs a subcommand with an input. flag is a bool that is set, or empty.
func (b *apiFixture) subcommand(ctx context.Context, in, flag, name string, args ...string) error {
	b.Helper()
	return b.subcommandWith(ctx, strings.NewReader(in), flag, name, args...)
}

func (b *apiFixture) subcommandWith(ctx context.Context, in io.Reader, flag, name string, args ...string) error {
	b.Helper()
	subcommands := b.agent.Commands

	at := slices.IndexFunc(subcommands, func(c plugin.Command) bool { return c.Name == name })
	subcommand := subcommands[at]

	settings := subcommand.Settings()
	b.set(settings, "socket", b.socket)

	if flag != "" {
		b.set(settings, flag, true)
	}

	env := b.env()
	env.Args = args
	env.In = in
	b.out.Reset()
	b.errs.Reset()

	return subcommand.Run(ctx, env, settings)
}

// set sets a setting as a flag of the command line does.
func (b *apiFixture) set(settings any, flag string, value any) {
	b.Helper()
	s := reflect.ValueOf(settings).Elem()
	for _, f := range reflect.VisibleFields(s.Type()) {
		if f.Tag.Get("flag") == flag {
			s.FieldByIndex(f.Index).Set(reflect.ValueOf(value))
			return
		}
	}

	b.Fatalf("no setting %s", flag)
}

func (b *apiFixture) life() {
	b.applied()
	r := b.apply(false)
	if r.Err != nil || r.Changed || r.Target != "jail/web" {
		b.Errorf("apply again: %+v", r)
	}

	for _, name := range []string{"", "web"} {
		row := b.row("Jail", name)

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
			b.Error(diff)
		}
	}

	remove := b.kind("Jail").Delete
	if err := remove(b.Context(), b.env(), "web"); err != nil {
		b.Fatal(err)
	}

	b.fails(remove(b.Context(), b.env(), "web"), report.ExitNotFound, "web")
	_, err := b.kind("Jail").Get(b.Context(), b.env(), "web")
	b.fails(err, report.ExitNotFound, "web")

	found, err := b.kind("Jail").Get(b.Context(), b.env(), "")
	if err != nil || len(found.Rows) != 1 {
		b.Errorf("%v, %v", found.Rows, err)
	}
}

func (b *apiFixture) dryRun() {
	r := b.apply(true)
	if r.Err != nil || r.Changed || len(r.Steps) == 0 {
		b.Errorf("%+v", r)
	}

	_, err := b.kind("Jail").Get(b.Context(), b.env(), "web")
	b.fails(err, report.ExitNotFound, "web")
	b.applied()

	if r := b.apply(true); r.Err != nil || r.Changed || len(r.Steps) != 0 {
		b.Errorf("after apply: %+v", r)
	}
}

func (b *apiFixture) failing() {
	r := b.apply(false, "base/x", "base/none")
	b.fails(r.Err, report.ExitFailed, "base/none")

	row := b.row("Jail", "web")
	if row["PHASE"] == "Running" || !strings.Contains(row["MESSAGE"], "base/none") {
		b.Errorf("%v", row)
	}
}

func (b *apiFixture) immutable() {
	b.applied()
	b.fails(b.apply(false, "8G", "7G").Err, report.ExitConflict, "spec.volumes")
	b.fails(b.apply(true, "8G", "7G").Err, report.ExitConflict, "spec.volumes")

	warned := func(f drift.Finding) bool {
		return f.Verdict == drift.Drift && strings.Contains(f.Note, "cannot change")
	}

	if r := b.compare("8G", "7G"); !slices.ContainsFunc(r.Before, warned) {
		b.Errorf("no drift has a note: %+v", r.Before)
	}
}

func (b *apiFixture) address() {
	b.applied()
	b.fails(b.apply(false, "name: web}", "name: web2}", "web-data", "web2-data").Err, report.ExitConflict, "10.0.60.5")
}

func (b *apiFixture) compare(change ...string) drift.Result {
	b.Helper()

	targets, err := b.kind("Jail").Targets(b.Context(), b.env(), []plugin.Doc{b.doc(change...)})
	if err != nil || len(targets) != 1 {
		b.Fatalf("%v, %v", targets, err)
	}

	return drift.Check(b.Context(), targets[0])
}

func (b *apiFixture) diff() {
	if r := b.compare(); r.Err != nil || r.Before.Count(drift.Drift) == 0 {
		b.Errorf("before apply: %+v", r)
	}

	b.applied()
	r := b.compare()
	if r.Err != nil || !r.Before.InSync() || r.Before.Count(drift.Same) == 0 {
		b.Errorf("after apply: %+v", r)
	}

	if r := b.compare("512M", "1G"); r.Err != nil || r.Before.Count(drift.Drift) == 0 {
		b.Errorf("with another limit: %+v", r)
	}
}

func (b *apiFixture) volumes() {
	b.applied()
	want := map[string]string{"NAME": "web-data", "SIZE": "8G", "JAILS": "web"}
	if diff := cmp.Diff(want, b.row("Volume", "")); diff != "" {
		b.Error(diff)
	}

	remove := func(flag string) error { return b.subcommand(b.Context(), "", flag, "volume rm", "web-data") }
	b.fails(remove(""), report.ExitUsage, "--yes")
	b.fails(remove("yes"), report.ExitConflict, "web")

	if err := b.kind("Jail").Delete(b.Context(), b.env(), "web"); err != nil {
		b.Fatal(err)
	}

	if row := b.row("Volume", "web-data"); row["JAILS"] != "" {
		b.Errorf("%v", row)
	}

	if err := remove("yes"); err != nil || b.out.String() != "deleted   volume/web-data\n" {
		b.Errorf("%v; %q", err, b.out.String())
	}

	b.fails(remove("yes"), report.ExitNotFound, "web-data")
}

func (b *apiFixture) exec() {
	talk := append([]string{"web"}, b.agent.Talk...)
	b.fails(b.subcommand(b.Context(), "", "", "exec", talk...), report.ExitNotFound, "web")
	b.applied()
	err := b.subcommand(b.Context(), "hello\n", "", "exec", talk...)
	b.fails(err, 3, "exit 3")

	if b.out.String() != "hello\n" || strings.Count(b.errs.String(), "\n") != 1 {
		b.Errorf("output %q, errors %q", b.out.String(), b.errs.String())
	}

	b.fails(b.subcommand(b.Context(), "", "tty", "exec", talk...), report.ExitUsage, "not a terminal")

	ctx, cancel := context.WithTimeout(b.Context(), 100*time.Millisecond)
	defer cancel()

	in, never := io.Pipe() // the command waits for input
	defer never.Close()    //nolint:errcheck // ends the copying

	if err := b.subcommandWith(ctx, in, "", "exec", talk...); err == nil || ctx.Err() == nil {
		b.Errorf("ended before it was interrupted, or without an error: %v", err)
	}
}

func (b *apiFixture) logs() {
	b.fails(b.subcommand(b.Context(), "", "", "logs", "web"), report.ExitNotFound, "web")
	b.applied()

	if err := b.subcommand(b.Context(), "", "", "logs", "web"); err != nil {
		b.Error(err)
	}

	ctx, cancel := context.WithTimeout(b.Context(), 100*time.Millisecond)
	defer cancel()

	if err := b.subcommand(ctx, "", "follow", "logs", "web"); err != nil || ctx.Err() == nil {
		b.Errorf("follow ended before it was stopped, or with an error: %v", err)
	}
}
