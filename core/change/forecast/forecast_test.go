package forecast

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
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/plugins/service"
	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

// opaque manages an object of any kind, and cannot list its effects. The package "library" can only go after "program".
type opaque struct {
	handler.Handler
	handler.Restorer
}

func (opaque) Params() []handler.Param { return nil }

func (opaque) Describe(p map[string]string) handler.Resource {
	o := handler.Object{ID: handler.Claim{Kind: handler.Kind(p["kind"]), Name: p["name"]}, Absent: p["ensure"] == "absent"}
	o.Live = p["kind"] == "mount"

	return handler.Resource{Objects: []handler.Object{o}, ConfigDirs: []string{"/etc/apt"}}
}

func (opaque) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	if program := req.Params["asks"]; program != "" {
		_, err = req.Query.Run(ctx, command.Cmd{Argv: []string{program}, Query: true})
	}

	return nil, nil, err
}

func (opaque) PreviewPrune(_ context.Context, _ handler.Request, removed []handler.ObjectState) (p handler.Preview, err error) {
	if removed[0]["name"] == "library" {
		err = errors.New("program needs it")
	}

	return p, err
}

func (opaque) DryRun(_ context.Context, req handler.Request) (err error) {
	if req.Params["name"] == "rival" {
		err = errors.New("it conflicts with program")
	}

	return err
}

func answer(_ context.Context, c command.Cmd) ([]byte, error) {
	if slices.Contains(c.Argv, "list-unit-files") {
		return []byte("old.service disabled -\n"), nil
	}

	return nil, &command.ExitError{Code: 1, Stderr: "see pattern"}
}

// try runs steps such as "user name=ann; pruned group name=web", and returns their errors.
func try(t *testing.T, steps string) (err error) {
	root := t.TempDir()
	contract.Files(
		"etc/group", "root:x:0:\nadm:x:4:\nold:x:1000:\n",
		"etc/passwd", "root:x:0:0::/root:/bin/sh\nold:x:1000:1000::/home/old:/bin/sh\n",
		"etc/skel/.bashrc", "",
		"etc/app/conf", "a\n",
		"lib/systemd/systemd", "",
		"lib/systemd/system/old.service", "[Install]\nAlias=legacy.service\n",
	)(t, root)

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	f := New(&tree.View)

	for line := range strings.SplitSeq(steps, "; ") {
		line, isPruned := strings.CutPrefix(line, "pruned ")
		line, isInSync := strings.CutPrefix(line, "unchanged ")
		spec := specOf(strings.Fields(line))
		described := handler.Describe(spec.Handler, spec.Params)

		if isPruned {
			f.AddPruning(described.Objects[0], nil, []drift.Effect{{Path: spec.Params["removes"], Absent: true}})
			continue
		}

		call := handler.NewExecutor(root, tree, command.RunnerFunc(answer)).Call(t.Context(), spec)
		step := Step{Handler: spec.Handler, Resource: described, Call: call}

		if isInSync {
			return recheck(t, f, step)
		}

		err = errors.Join(err, f.Try(t.Context(), step))
	}

	return err
}

// recheck fails if a step that is in sync on the host will be refused, or will have work to do.
func recheck(t *testing.T, f *Forecast, s Step) error {
	declared, observed, err := s.Handler.Observe(t.Context(), s.Call.Request)
	if err != nil || !drift.Compare(declared, observed).InSync() {
		t.Fatalf("the step observes %v: %v", observed, err)
	}

	if err := f.Recheck(t.Context(), s, observed); err != nil {
		return err
	}

	if !drift.Compare(declared, observed).InSync() {
		return errors.New("it drifts")
	}

	return nil
}

func specOf(words []string) handler.Spec {
	spec := handler.Spec{Handler: opaque{}, Params: map[string]string{"kind": words[0]}, Sensitive: slices.Contains(words, "secret")}

	handlers := []handler.Handler{file.New(), file.NewLine(), file.Link{}, file.Directory{}, user.Handler{}, user.Group{}, service.New()}
	for _, h := range handlers {
		if h.Name() == words[0] {
			spec.Handler = h
		}
	}

	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		spec.Params[key] = strings.ReplaceAll(value, "_", " ")
	}

	return spec
}

func expect(t *testing.T, refusals map[string]string) {
	t.Helper()

	for steps, want := range refusals {
		if err := try(t, steps); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", steps, err, want)
		}
	}
}

func TestTry_accounts(t *testing.T) {
	expect(t, map[string]string{
		"group name=web; user name=a groups=web":                      "",
		"group name=adm ensure=absent; user name=a groups=adm":        "is not a group",
		"group name=a system=true; user name=a":                       "the system has a group",
		"user name=a groups=adm; group name=adm ensure=absent":        "user a needs group adm",
		"user name=a group=old; user name=old ensure=absent":          "",
		"group name=a; user name=a":                                   "",
		"user name=a; group name=a gid=2000":                          "is not changed",
		"user name=a uid=2000; group name=a gid=2000":                 "",
		"user name=a group=adm; file path=/f content=x group=a":       "is not a group",
		"user name=a; user name=b uid=1001":                           "belongs to user a",
		"user name=old ensure=absent; group name=a gid=1000":          "",
		"group name=old ensure=absent":                                "primary group",
		"user name=old group=adm; group name=old ensure=absent":       "",
		"user name=a; line path=/home/a/.bashrc line=x":               "",
		"user name=a; link path=/home/a/.bashrc target=x":             "regular file",
		"user name=a; line path=/home/a/.zshrc line=x":                "does not exist",
		"pruned user name=old; user name=a uid=1000":                  "",
		"pruned user name=old; user name=a groups=web":                "is not a group",
		"pruned group name=web ensure=absent; user name=a groups=web": "",
	})
}

func TestTry_files(t *testing.T) {
	expect(t, map[string]string{
		"file path=/d/f content=x; file path=/d content=x":                                     "is a directory",
		"file path=/d content=x; file path=/d/f content=x":                                     "not a directory",
		"file path=/d/f content=x; directory path=/d ensure=absent":                            "not empty",
		"file path=/etc/app/conf ensure=absent; directory path=/etc/app ensure=absent":         "",
		"link path=/l target=etc/app; line path=/l/conf line=x":                                "",
		"link path=/l target=etc/app; line path=/l/other line=x":                               "does not exist",
		"line path=/f line=a create=true secret; line path=/f line=b secret":                   "",
		"line path=/f line=a create=true; line path=/f line=b secret":                          "open to every user",
		"file path=/opt/d/f content=x; directory path=/opt/d purge=true":                       "",
		"path name=/d/f; line path=/d/f line=x":                                                "",
		"path name=/d/f; line path=/f line=x":                                                  "does not exist",
		"pruned file path=/etc/app/conf removes=/etc/app/conf; line path=/etc/app/conf line=x": "does not exist",
		"pruned file path=/f; line path=/f line=x":                                             "",
		"file path=/g content=x; file path=/f content=x validate=check_%s":                     "failed validation",
		"file path=/pattern content=x; file path=/f content=x validate=check_%s":               "",
		"user name=a; file path=/f content=x validate=check_%s":                                "",
	})
}

func TestTry_afterEffectsThatNobodyCanList(t *testing.T) {
	const unit = "service unit=old enabled=true; "

	expect(t, map[string]string{
		"anything; file path=/etc content=x": "",
		"package name=p; user name=a groups=web; file path=/f mode=0600; line path=/g line=x; service unit=p enabled=true": "",
		"package name=p; file path=/f content=x owner=p":                                                                   "",
		"package name=p; file path=/etc content=x":                                                                         "is a directory",
		"package name=p; directory path=/etc/app ensure=absent":                                                            "not empty",
		"package name=p; user name=a uid=1000":                                                                             "belongs to user old",
		"package name=p ensure=absent; directory path=/etc/app ensure=absent":                                              "",
		"package name=library ensure=absent":                                                                               "program needs it",
		"package name=program ensure=absent; package name=library ensure=absent":                                           "",
		"pruned package name=program; package name=library ensure=absent":                                                  "",
		"package name=p; package name=rival":                                                                               "conflicts",
		"package name=program ensure=absent; package name=rival":                                                           "",
		"file path=/etc/apt/preferences content=x; package name=rival":                                                     "",
		"mount name=/etc/app; directory path=/etc/app/conf":                                                                "",
		"sysctl name=a.b; line path=/f line=x":                                                                             "does not exist",
		"sysctl name=a.b; path name=/f asks=tool":                                                                          "",
		unit + "line path=/var/f line=x":                                                                                   "",
		unit + "file path=/f content=x owner=typo":                                                                         "is not a user",
		unit + "file path=/etc/systemd/system/legacy.service content=x link=refuse":                                        "is a symlink",
		unit + "service unit=typo enabled=true":                                                                            "no such unit",
		"service unit=a masked=true; file path=/etc/systemd/system/a.service content=x link=refuse":                        "is a symlink",
		"file path=/etc/init.d/a content=x; service unit=a enabled=true":                                                   "",
	})
}

func TestTry_owners(t *testing.T) {
	parts.Need(t, "root")

	const shop = "user name=a; directory path=/shop owner=a; "

	expect(t, map[string]string{
		shop + "file path=/shop/d/f content=x":                                                                           "",
		shop + "directory path=/shop/d owner=root; file path=/shop/d/f content=x":                                        "belongs to root, but",
		shop + "directory path=/shop/d owner=root; anything; file path=/shop/d/f content=x":                              "",
		"package name=p; directory path=/etc owner=old; directory path=/etc/app owner=p; file path=/etc/app/f content=x": "",
	})
}

func TestRecheck(t *testing.T) {
	const line = "; unchanged line path=/etc/app/conf line=a"

	expect(t, map[string]string{
		"line path=/etc/app/conf line=b" + line:        "",
		"file path=/etc/app/conf content=b" + line:     "it drifts",
		"file path=/etc/app/conf ensure=absent" + line: "does not exist",
	})
}

func TestRevise_turnsAResolvedUnknownIntoDrift(t *testing.T) {
	root := t.TempDir()
	contract.Files("a", "old")(t, root)

	tree := contract.Open(t, root)
	spec := specOf([]string{"file", "path=/a", "content=new"})
	step := Step{
		Handler:  spec.Handler,
		Resource: handler.Describe(spec.Handler, spec.Params),
		Call:     handler.NewExecutor(root, tree, nil).Call(t.Context(), spec),
	}

	// The declared value is also the text that describes the mismatch, and must still differ from it.
	content := drift.Path{"content"}
	declared := drift.State{{Path: content, Value: "another"}}
	observed := drift.State{{Path: content, Value: drift.Unknown{Kind: drift.Absent, Reason: "not yet"}}}

	New(&tree.View).Revise(t.Context(), step, observed)

	if got := drift.Compare(declared, observed)[0]; got.Verdict != drift.Drift || got.Observed != "another" {
		t.Errorf("got %+v", got)
	}
}

func TestRevise_leavesTheDecisionToTheRealRun(t *testing.T) {
	root := t.TempDir()
	tree := contract.Open(t, root)
	spec := specOf([]string{"file", "path=/a", "content=new"})
	step := Step{
		Handler:  spec.Handler,
		Resource: handler.Describe(spec.Handler, spec.Params),
		Call:     handler.NewExecutor(root, tree, nil).Call(t.Context(), spec),
	}

	for did, want := range map[activity]string{0: "advice", installed: undecided, ranScript: undecided} {
		observed := drift.State{
			{Path: drift.Path{"unknown"}, Value: drift.Unknown{Kind: drift.Absent, Reason: "advice"}},
			{Path: drift.Path{"noted"}, Note: "advice"},
		}

		f := New(&tree.View)
		f.did = did
		f.Revise(t.Context(), step, observed)

		if unknown, _ := observed[0].Value.(drift.Unknown); unknown.Reason != want || observed[1].Note != want {
			t.Errorf("got %+v, want %q", observed, want)
		}
	}
}

func TestMayRepairUnit(t *testing.T) {
	var f Forecast
	f.ExpectRestart("a")

	if !f.MayRepairUnit("a.service") || f.MayRepairUnit("b") {
		t.Error("a restart must repair its own unit, and no other")
	}

	f.did |= activityOf(service.New().Describe(map[string]string{"unit": "b", "active": "true"}).Objects[0])
	if !f.MayRepairUnit("b") {
		t.Error("a service resource must repair its unit")
	}
}
