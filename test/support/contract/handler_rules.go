package contract

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

var (
	handlerName = regexp.MustCompile(`^[a-z][a-z0-9]*(-[a-z0-9]+)*$`)
	paramName   = regexp.MustCompile(`^[a-z][A-Za-z0-9]*$`)
	paramKind   = regexp.MustCompile(`^(string|text|bool|int|duration|mode|path|file|user|list|enum:[^|]+(\|[^|]+)+)$`)
	claimKind   = regexp.MustCompile(`^[a-z]+$`)
)

func (hs *handlers) name(t *testing.T) {
	h := hs.make(t)
	if !handlerName.MatchString(h.Name()) {
		t.Errorf("the name %q is not lower-case words", h.Name())
	}

	if again := hs.make(t).Name(); again != h.Name() {
		t.Errorf("the name is %q and then %q", h.Name(), again)
	}

	if len(hs.Good) == 0 || len(hs.Bad) == 0 {
		t.Error("the suite needs good and bad cases")
	}
}

func (hs *handlers) params(t *testing.T) {
	known := map[string]bool{}
	for _, p := range hs.make(t).Params() {
		if !paramName.MatchString(p.Name) || known[p.Name] {
			t.Errorf("param %q is taken or no name", p.Name)
		}

		known[p.Name] = true

		if !paramKind.MatchString(p.Kind) {
			t.Errorf("param %s is of no known kind: %q", p.Name, p.Kind)
		}
		if p.Help == "" || strings.Contains(p.Help, "\n") {
			t.Errorf("param %s needs help of one line, got %q", p.Name, p.Help)
		}
		if p.Required && p.Default != "" {
			t.Errorf("param %s is required and has a default", p.Name)
		}

		values, enum := strings.CutPrefix(p.Kind, "enum:")
		if enum && p.Default != "" && !slices.Contains(strings.Split(values, "|"), p.Default) {
			t.Errorf("param %s has the default %q, which is none of %s", p.Name, p.Default, values)
		}

		used := slices.ContainsFunc(hs.Good, func(g Good) bool {
			_, ok := g.Params[p.Name]
			return ok
		})
		if !used && p.Kind != "file" {
			t.Errorf("param %s is used by no good case", p.Name)
		}
	}

	for _, g := range hs.Good {
		for key := range g.Params {
			if !known[key] {
				t.Errorf("case %q uses %q, which Params does not describe", g.Name, key)
			}
		}
	}

	for _, b := range hs.Bad {
		if !known[b.Key] {
			t.Errorf("case %q is about %q, which Params does not describe", b.Name, b.Key)
		}
	}
}

// Table returns the table of parameters for a handler's page. The contract compares it
// with the page.
func Table(params []handler.Param) string {
	var b strings.Builder
	b.WriteString("| parameter | kind | default | meaning |\n|---|---|---|---|\n")

	for _, p := range params {
		kind := p.Kind
		value := ""

		if values, ok := strings.CutPrefix(kind, "enum:"); ok {
			kind = "`" + strings.ReplaceAll(values, "|", "`, `") + "`"
		}

		switch {
		case p.Required:
			value = "required"
		case p.Default != "":
			value = "`" + p.Default + "`"
		}

		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", p.Name, kind, value, strings.ReplaceAll(p.Help, "|", `\|`))
	}

	return b.String()
}

func (hs *handlers) documented(t *testing.T) {
	page, err := os.ReadFile(hs.Doc)
	if err != nil {
		t.Fatal(err)
	}

	h := hs.make(t)
	if table := Table(h.Params()); !strings.Contains(string(page), table) {
		t.Errorf("%s does not hold the table of %s, which is printed below, to be pasted", hs.Doc, h.Name())
		_, _ = fmt.Fprintf(os.Stdout, "\n%s\n", table) // t.Errorf would indent it
	}
}

func (hs *handlers) required(t *testing.T) {
	h := hs.make(t)
	for _, p := range h.Params() {
		for _, g := range hs.Good {
			params := maps.Clone(g.Params)
			delete(params, p.Name)

			err := h.Validate(params)
			if p.Required && (err == nil || !names(err, p.Name)) {
				t.Errorf("%s without %s: got error %v, want one that names it", g.Name, p.Name, err)
			}
		}
	}
}

func (hs *handlers) bad(t *testing.T) {
	for _, b := range hs.Bad {
		t.Run(b.Name, func(t *testing.T) {
			m := hs.prepare(t, Good{Params: b.Params})
			before := Snapshot(t, m.outer)

			if err := m.handler.Validate(b.Params); err == nil || !names(err, b.Key) {
				t.Errorf("Validate: got error %v, want one that names %s", err, b.Key)
			}

			changed, err := m.ensure(t.Context(), t)
			if changed || err == nil || !names(err, b.Key) {
				t.Errorf("Ensure: got %v, %v, want false and an error that names %s", changed, err, b.Key)
			}

			if _, _, err := m.observe(t.Context(), t); err == nil || !names(err, b.Key) {
				t.Errorf("Observe: got error %v, want one that names %s", err, b.Key)
			}

			m.handler.Describe(b.Params) // must not panic

			if n := m.run.attempts(); n > 0 {
				t.Errorf("%d commands were run for it", n)
			}

			before.Unchanged(t, m.outer, "a bad param")
		})
	}
}

// names reports whether the error contains the key as a whole word.
func names(err error, key string) bool {
	word := regexp.MustCompile(`(^|[^A-Za-z0-9])` + regexp.QuoteMeta(key) + `($|[^A-Za-z0-9])`)
	return word.MatchString(err.Error())
}

func (hs *handlers) valid(t *testing.T, g Good) {
	h := hs.make(t)
	if err := h.Validate(g.Params); err != nil {
		t.Errorf("Validate: %v", err)
	}

	params := maps.Clone(g.Params)
	params["noSuchKey"] = "x"
	if err := h.Validate(params); err != nil {
		t.Errorf("with an extra key, of which others warn: %v", err)
	}

	for key := range g.Params {
		params := maps.Clone(g.Params)
		params[key] = "{{ .Unrendered }}"
		if err := h.Validate(params); err != nil {
			t.Errorf("with %s not rendered yet: %v", key, err)
		}
	}
}

func (hs *handlers) twice(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	for i, want := range []bool{!g.Met, false} {
		changed, err := m.ensure(t.Context(), t)
		if err != nil || changed != want {
			t.Fatalf("call %d: got %v, %v, want %v", i+1, changed, err, want)
		}
	}

	before := Snapshot(t, m.outer)

	if _, err := m.ensure(t.Context(), t); err != nil {
		t.Fatal(err)
	}

	before.Unchanged(t, m.outer, "Ensure that says unchanged")

	if !maps.Equal(m.params, g.Params) {
		t.Errorf("Ensure wrote to the params it was given: %v, want %v", m.params, g.Params)
	}
}

func (hs *handlers) same(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	ctx := t.Context()
	if met := allSame(ctx, t, m); met != g.Met {
		t.Errorf("before Ensure all is the same: %v, want %v", met, g.Met)
	}

	if _, err := m.ensure(ctx, t); err != nil {
		t.Fatal(err)
	}

	if !allSame(ctx, t, m) {
		declared, observed, _ := m.observe(ctx, t)
		t.Errorf("drift remains after Ensure:\ndeclared %v\nobserved %v", declared, observed)
	}
}

func allSame(ctx context.Context, t testing.TB, m machine) bool {
	t.Helper()

	declared, observed, err := m.observe(ctx, t)
	if err != nil {
		t.Fatalf("observe: %v", err)
	}
	if len(declared) == 0 {
		t.Error("nothing is declared")
	}

	return !slices.ContainsFunc(drift.Compare(declared, observed), func(f drift.Finding) bool {
		return f.Verdict != drift.Same && f.Verdict != drift.NotCompared
	})
}

func (hs *handlers) claims(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	claims := m.handler.Describe(m.params).Claims()
	if len(claims) == 0 && !hs.NoClaims && !g.NoClaims {
		t.Error("it claims nothing")
	}

	if again := m.handler.Describe(m.params).Claims(); !slices.Equal(again, claims) {
		t.Errorf("the claims are %q and then %q", claims, again)
	}

	owned := slices.Clone(hs.May)
	for _, c := range claims {
		if !claimKind.MatchString(string(c.Kind)) || c.Name == "" {
			t.Errorf("the claim %q needs a lower-case kind and a name", c)
		}

		if c.Kind == handler.KindPath || c.Kind == handler.KindShared {
			path := expandHome(t, m.root, c.Name)
			owned = append(owned, path, follow(t, m.root, path))
		}
	}

	before := Snapshot(t, m.outer)

	if _, err := m.ensure(t.Context(), t); err != nil {
		t.Fatal(err)
	}

	for _, path := range before.Changed(Snapshot(t, m.outer)) {
		path, inside := strings.CutPrefix(path, "/machine")
		if !inside {
			t.Errorf("outside of root: %s changed", path)
		} else if !slices.ContainsFunc(owned, func(o string) bool { return covers(o, path) }) {
			t.Errorf("%s changed and is claimed by none of %q", path, claims)
		}
	}
}

// expandHome replaces the ~user at the start of a path with that user's home directory in root.
func expandHome(t testing.TB, root, path string) string {
	t.Helper()

	user, rest, inHome := accounts.InHome(path)
	if !inHome {
		return path
	}

	home, err := accounts.Home(View(t, root), user)
	if err != nil {
		t.Fatal(err)
	}

	return home + "/" + rest
}

// covers reports whether path may change for the owner of claimed: the claimed path
// itself, paths below it, and its parent directories.
func covers(claimed, path string) bool {
	return path == "" || path == claimed ||
		strings.HasPrefix(path, claimed+"/") || strings.HasPrefix(claimed, path+"/")
}

// follow resolves a path inside root. A missing path resolves to itself.
func follow(t testing.TB, root, path string) string {
	t.Helper()
	if resolved, err := View(t, root).Resolve(path); err == nil {
		return resolved
	}

	return path
}

func (hs *handlers) target(t *testing.T, g Good, ensured bool) {
	m := hs.prepare(t, g)
	if ensured {
		if _, err := m.ensure(t.Context(), t); err != nil {
			t.Fatal(err)
		}
	}

	Target(t, Targets{
		Root: m.root,
		Run:  m.run.next,
		New: func(t testing.TB, run command.Runner) []drift.Target {
			spec := handler.Spec{ID: "sample", Handler: hs.make(t), Params: m.params}
			return []drift.Target{Machine(t, m.root, run).Target(spec)}
		},
	})
}

func (hs *handlers) cancelled(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	before := Snapshot(t, m.outer)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	within(t, "Ensure", func() {
		changed, err := m.ensure(ctx, t)
		if changed || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, %v, want false and the context's error", changed, err)
		}
	})

	before.Unchanged(t, m.outer, "a cancelled Ensure")

	for n := 1; ; n++ {
		m := hs.prepare(t, g)
		ctx, cancel := context.WithCancel(t.Context())
		m.run.at = n

		m.run.fail = func(c command.Cmd) error {
			cancel()
			return ctx.Err()
		}

		within(t, fmt.Sprintf("Ensure cancelled in command %d", n), func() {
			if _, err := m.ensure(ctx, t); m.run.hit() && err == nil {
				t.Errorf("cancelled in command %d: no error", n)
			}
		})

		cancel()

		if !m.run.hit() {
			return
		}
	}
}

var errInjected = errors.New("the command did not run")

// failing makes each command of an Ensure fail, one at a time.
func (hs *handlers) failing(t *testing.T, g Good) {
	for n := 1; ; n++ {
		m := hs.prepare(t, g)
		ctx := t.Context()
		_, was, _ := m.observe(ctx, t)
		before := Snapshot(t, m.root)

		m.run.at = m.run.attempts() + n
		m.run.fail = func(command.Cmd) error { return errInjected }

		changed, err := m.ensure(ctx, t)
		if !m.run.hit() {
			return
		}
		if err == nil {
			t.Errorf("command %d failed and Ensure did not", n)
		}

		_, is, _ := m.observe(ctx, t)
		filesChanged := len(before.lasting(Snapshot(t, m.root))) > 0
		truth := filesChanged || fmt.Sprint(was) != fmt.Sprint(is)
		if changed != truth {
			t.Errorf("command %d failed: changed is %v, want %v", n, changed, truth)
		}

		if _, err := m.ensure(ctx, t); err != nil || !allSame(ctx, t, m) {
			t.Errorf("after command %d failed once, Ensure does not fix it: %v", n, err)
		}
	}
}

// failingQueries makes each query of an Observe fail, one at a time. A verdict may become
// unknown, but must not change otherwise.
func (hs *handlers) failingQueries(t *testing.T, g Good) {
	for n := 1; ; n++ {
		m := hs.prepare(t, g)
		ctx := t.Context()

		declared, observed, err := m.observe(ctx, t)
		if err != nil {
			t.Fatal(err)
		}

		want := drift.Compare(declared, observed)
		m.run.at = m.run.attempts() + n
		m.run.fail = func(command.Cmd) error { return errInjected }
		declared, observed, err = m.observe(ctx, t)

		if !m.run.hit() {
			return
		}
		if err != nil {
			continue
		}

		for i, f := range drift.Compare(declared, observed) {
			unaffected := i < len(want) && f.Verdict == want[i].Verdict
			if f.Verdict != drift.Unreadable && !unaffected {
				t.Errorf("query %d failed and %v is %q", n, f.Path, f.Verdict)
			}
		}
	}
}

func (hs *handlers) secret(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	m.sensitive = true
	ctx := t.Context()
	var outputs []string

	for range 2 {
		declared, observed, err := m.observe(ctx, t)
		outputs = append(outputs, fmt.Sprintf("%v %+v %#v %v", declared, observed, observed, err))

		target := Machine(t, m.root, m.run).Target(handler.Spec{
			ID:        "sample",
			Handler:   m.handler,
			Params:    m.params,
			Sensitive: true,
		})

		outputs = append(outputs, fmt.Sprintf("%+v", drift.Ensure(ctx, target, drift.Options{DryRun: true})))
		_, err = m.ensure(ctx, t)
		outputs = append(outputs, fmt.Sprint(err))
	}

	for _, p := range m.handler.Params() {
		text := strings.TrimSpace(m.params[p.Name])
		if p.Kind != "text" || len(text) < 4 {
			continue
		}

		for _, output := range outputs {
			if strings.Contains(output, text) {
				t.Errorf("the value of %s shows in: %s", p.Name, output)
			}
		}
	}
}
