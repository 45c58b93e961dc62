package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/plugins/service"
	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

// A dryRun has resources, and a part of the error with which keel apply --dry-run refuses them.
type dryRun struct {
	name      string
	resources []string
	wantErr   string
}

func (d dryRun) check(t *testing.T) {
	together := pruned("one", d.resources...)
	layouts := map[string][]string{"one document": {together}}

	for i, r := range d.resources {
		name := fmt.Sprint("part-", i)
		layouts["lists"] = append(layouts["lists"], nodeConfig(name, "resources: ["+r+"]"))
		layouts["short forms"] = append(layouts["short forms"], nodeConfig(name, r[1:len(r)-1]))
	}

	for layout, docs := range layouts {
		if err := dryRunOf(t, true, docs...); (err == nil) != (d.wantErr == "") || !strings.Contains(fmt.Sprint(err), d.wantErr) {
			t.Errorf("%s: got %v, want %q", layout, err, d.wantErr)
		}
	}

	if err := dryRunOf(t, false, together); err != nil && d.wantErr == "" {
		t.Errorf("an agent refuses it: %v", err)
	}
}

func newReadOnlyHost(t *testing.T) recipeHost {
	w := newUsedHost(t)
	contract.Files(
		"etc/group", "adm:x:4:root\n",
		"etc/passwd", "root:x:0:0::/root:/bin/sh\n",
		"etc/ssh/sshd_config", "AuthorizedKeysFile /etc/keys\n",
		"home/.keep", "",
		"lib/systemd/systemd", "",
	)(t, w.Env.Root)

	for _, h := range []handler.Handler{user.Handler{}, user.Group{}, service.Handler{}, twoPackages{}} {
		w.Env.Handlers.Register(h.Name(), h)
	}

	run := w.Env.Run
	w.Env.ReadOnly = true
	w.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if slices.Contains(c.Argv, "list-unit-files") {
			return []byte("basic.target static -\n"), nil
		}

		return run.Run(ctx, c)
	})

	return w
}

func dryRunOf(t *testing.T, cli bool, docs ...string) (err error) {
	w := newReadOnlyHost(t)
	applier := w.open(t)
	applier.cli = cli

	for _, doc := range docs {
		c := w.resolve(doc, "")
		err = errors.Join(err, drift.Ensure(t.Context(), applier.Target(c.Name, c), drift.Options{DryRun: true}).Err)
	}

	return err
}

// twoPackages is a handler whose package "library" can only go after "program". It can never change "held".
type twoPackages struct {
	handler.Handler
	handler.Restorer
}

func (twoPackages) Name() string { return "removal" }

func (twoPackages) Params() []handler.Param { return []handler.Param{{Name: "name", Kind: "string"}} }

func (twoPackages) Validate(map[string]string) error { return nil }

func (twoPackages) Describe(params map[string]string) handler.Resource {
	id := handler.Claim{Kind: handler.KindPackage, Name: params["name"]}
	return handler.Manages(handler.Object{ID: id, Params: params, Absent: true})
}

func (twoPackages) Observe(_ context.Context, req handler.Request) (declared, observed drift.State, err error) {
	found := drift.Field{Path: drift.Path{"installed"}, Value: true}
	if req.Params["name"] == "held" {
		found.Note = "it is held"
	}

	return drift.State{{Path: found.Path, Value: false}}, drift.State{found}, nil
}

func (twoPackages) PreviewPrune(_ context.Context, _ handler.Request, removed []handler.ObjectState) (p handler.Preview, err error) {
	goes := func(name string) bool {
		return slices.ContainsFunc(removed, func(s handler.ObjectState) bool { return s["name"] == name })
	}

	if goes("library") && !goes("program") {
		return p, errors.New("program needs it")
	}

	return p, nil
}

const anyScript = "{type: command, params: {command: touch /done, creates: /done}}"

func resourceOf(kind, params string) string { return "{type: " + kind + ", params: {" + params + "}}" }

func TestDryRun_refusesOnlyWhatNoEarlierStepCanResolve(t *testing.T) {
	var (
		line    = resourceOf("line", "path: /etc/new, line: a")
		anyFile = resourceOf("file", "path: /etc/other, content: x")
		noAdm   = resourceOf("group", "name: adm, ensure: absent")
		bob     = resourceOf("user", "name: bob")
		bobs    = resourceOf("file", "path: /etc/b, content: x, owner: bob")
		member  = resourceOf("user", "name: ann, groups: web")
		fish    = resourceOf("user", "name: ann, shell: /etc/fish")
		keys    = resourceOf("user", "name: ann, authorizedKeys: ''")
		unit    = resourceOf("service", "unit: new.service, enabled: 'true'")
		library = resourceOf("removal", "name: library")
		held    = resourceOf("removal", "name: held")
		checked = resourceOf("file", "path: /etc/a, content: x, validate: grep -f /etc/pattern %s")
	)

	for _, tt := range []dryRun{
		{"a missing file", []string{anyFile, line}, "/etc/new"},
		{"a new file", []string{resourceOf("line", "path: /etc/new, line: first, create: 'true'"), line}, ""},
		{"a file from a script", []string{anyScript, line}, ""},
		{"a missing group", []string{anyFile, bob, member}, "web"},
		{"a new group", []string{resourceOf("group", "name: web"), member}, ""},
		{"a new GID", []string{resourceOf("group", "name: web, gid: '77'"), resourceOf("user", "name: ann, group: '77'")}, ""},
		{"a group from a script", []string{anyScript, member}, ""},
		{"a missing shell", []string{anyFile, fish}, "install the shell"},
		{"a new shell", []string{resourceOf("file", "path: /etc/fish, content: x"), fish}, ""},
		{"keys that sshd ignores", []string{anyFile, keys}, "sshd does not read"},
		{"a new sshd_config", []string{resourceOf("file", "path: /etc/ssh/sshd_config, content: ''"), keys}, ""},
		{"a missing unit", []string{anyFile, unit}, "no such unit"},
		{"a missing unit after a user", []string{bob, unit}, "no such unit"},
		{"a missing owner", []string{resourceOf("user", "name: rob"), bobs}, "is not a user"},
		{"a new owner", []string{bob, bobs}, ""},
		{"an owner from a script", []string{anyScript, bobs}, ""},
		{"a new unit", []string{resourceOf("file", "path: /etc/systemd/system/new.service, content: '[Install]'"), unit}, ""},
		{"a static unit", []string{resourceOf("file", "path: /etc/systemd/system/new.service, content: x"), unit}, "it is static"},
		{"a removed group", []string{noAdm, resourceOf("user", "name: ann, groups: adm")}, "is not a group"},
		{"a removed group of a member", []string{noAdm, resourceOf("user", "name: root, groups: adm")}, "is not a group"},
		{"another new unit", []string{resourceOf("file", "path: /etc/systemd/system/b.service, content: x"), unit}, "no such unit"},
		{"one UID twice", []string{resourceOf("user", "name: a, uid: '77'"), resourceOf("user", "name: b, uid: '77'")}, "belongs to user a"},
		{"the same UID and GID", []string{resourceOf("group", "name: a, gid: '77'"), resourceOf("user", "name: b, uid: '77'")}, ""},
		{"a needed package", []string{library}, "program needs it"},
		{"both packages", []string{resourceOf("removal", "name: program"), library}, ""},
		{"a package after a script", []string{anyScript, library}, ""},
		{"another obstacle", []string{held}, "it is held"},
		{"another obstacle after any step", []string{anyFile, held}, ""},
		{"invalid content", []string{anyFile, checked}, "failed validation"},
		{"content that needs a new file", []string{resourceOf("file", "path: /etc/pattern, content: x"), checked}, ""},
		{"content after a script", []string{anyScript, checked}, ""},
	} {
		t.Run(tt.name, tt.check)
	}
}

func TestDryRun_knowsTheOwnersOfNewDirectories(t *testing.T) {
	parts.Need(t, "root")

	var (
		ann    = resourceOf("user", "name: ann")
		hers   = resourceOf("directory", "path: /shop, owner: ann")
		roots  = resourceOf("directory", "path: /shop/d, owner: root")
		inside = resourceOf("file", "path: /shop/d/f, content: x")
	)

	for _, tt := range []dryRun{
		{"hers", []string{ann, hers, inside}, ""},
		{"root's in hers", []string{ann, hers, roots, inside}, "belongs to root, but"},
		{"after a script", []string{ann, hers, roots, anyScript, inside}, ""},
		{"a symlink", []string{ann, hers, resourceOf("link", "path: /shop/d, target: /etc"), inside}, "is a symlink"},
		{"in her home", []string{resourceOf("user", "name: ann, home: /shop"), roots, inside}, "belongs to root, but"},
	} {
		t.Run(tt.name, tt.check)
	}
}

func TestDiff_suggestsNothingThatAnEarlierStepDoes(t *testing.T) {
	for later, wantRemedy := range map[string]bool{
		resourceOf("user", "name: ann, groups: 'adm,web'"):      false,
		resourceOf("user", "name: ann, groups: 'web,wob'"):      true,
		resourceOf("service", "unit: new@a, enabled: 'true'"):   false,
		resourceOf("service", "unit: another, enabled: 'true'"): true,
	} {
		doc := pruned("one", resourceOf("group", "name: web"), resourceOf("file", "path: /etc/systemd/system/new@.service, content: '[Install]'"), later)

		w := newReadOnlyHost(t)
		findings := fmt.Sprintf("%+v", drift.Check(t.Context(), w.open(t).Target("one", w.resolve(doc, ""))).Before)

		if strings.Contains(findings, " first") != wantRemedy {
			t.Errorf("%s: got %s", later, findings)
		}
	}
}

func TestDryRun_judgesWhatComesWithPruning(t *testing.T) {
	member := resourceOf("user", "name: ann, groups: web")

	for name, docs := range map[string][]string{
		"the same document": {pruned("one", resourceOf("group", "name: other"), member)},
		"a later document":  {pruned("one"), pruned("two", member)},
	} {
		w := newReadOnlyHost(t)
		openRecipeHost(t, w.Env.Root).converge(t, pruned("one", replacedFile))

		applier, _ := w.stored(t, "one")

		for i, doc := range docs {
			c := w.resolve(doc, "")

			err := drift.Ensure(t.Context(), applier.Target(c.Name, c), drift.Options{DryRun: true}).Err
			if isLast := i == len(docs)-1; (err != nil) != isLast {
				t.Errorf("%s: %s: got %v", name, c.Name, err)
			}
		}
	}
}

// dryRun tries a new version of the NodeConfig "one".
func (r recipeHost) dryRun(t *testing.T, doc string) drift.Result {
	applier, _ := r.stored(t, "one")
	applier.env.ReadOnly = true

	return drift.Ensure(t.Context(), applier.Target("one", r.resolve(doc, "")), drift.Options{DryRun: true})
}

func TestPrune_makesRoomForOneLineInThePlaceOfTwo(t *testing.T) {
	server := func(params string) string { return resourceOf("line", "path: /etc/ntp, line: server "+params) }
	next := server("c, match: ^server")

	for _, doc := range []string{pruned("one", next), nodeConfig("one", "prune: true, "+next[1:len(next)-1])} {
		w := newUsedHost(t)
		contract.Files("etc/ntp", "# ntp\n")(t, w.Env.Root)
		w.converge(t, pruned("one", server("a"), server("b")))

		if err := errors.Join(w.dryRun(t, doc).Err, w.applyAll(t, doc)[0]); err != nil {
			t.Error(err)
		}

		w.expect(t, "/etc/ntp", "# ntp\nserver c\n")
	}
}

func TestDryRun_showsWhatAnEarlierStepMakesDrift(t *testing.T) {
	release := func(target string) string {
		return pruned("one", resourceOf("link", "path: /now, target: "+target), resourceOf("file", "path: /now/env, content: a"))
	}

	w := newUsedHost(t)
	contract.Files("v1/env", "a", "v2/env", "b")(t, w.Env.Root)
	w.converge(t, release("v1"))

	res := w.dryRun(t, release("v2"))
	if !slices.ContainsFunc(res.Steps, func(o drift.Outcome) bool { return strings.Contains(o.Step.Text, "/now/env") }) {
		t.Errorf("got %+v", res)
	}
}
