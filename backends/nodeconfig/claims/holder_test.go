package claims

import (
	"io/fs"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

// hostWith returns a registry that knows all NodeConfigs, on a host with the given
// pairs of names and contents.
func hostWith(t *testing.T, files ...string) (_ *Registry, root string) {
	root = t.TempDir()
	contract.Files(files...)(t, root)

	r := NewRegistry(contract.View(t, root))
	r.Complete(nil, time.Time{})

	return r, root
}

func holding(name string, id handler.Claim) *Claimant {
	return &Claimant{Name: name, Claims: handler.Object{ID: id}.Claims()}
}

func TestHolder_findsWhoStillDeclaresAnObject(t *testing.T) {
	line, archive := handler.Part("/etc/b", "line", "x"), handler.Part("/srv", handler.KindArchive, "/manifest")

	r := NewRegistry(linked(t))
	r.Set("file", holding("file", handler.Path("/etc/a")))
	r.Set("line", holding("line", line))

	s := r.Snapshot()
	s.Set("archive", holding("archive", archive))

	for id, want := range map[handler.Claim]string{
		handler.Path("/link/a"):             "file",
		handler.Part("/etc/a", "line", "x"): "file",
		handler.Path("/etc/b"):              "line",
		line:                                "line",
		archive:                             "archive",
		handler.Part("/etc/b", "line", "y"): "",
		handler.Path("/etc/c"):              "",
	} {
		if got := s.Holder(id); got != want {
			t.Errorf("%v: got %q, want %q", id, got, want)
		}
	}

	if got := s.Parts("/link/b"); !slices.Equal(got, []Part{{"line", line}}) {
		t.Errorf("got the parts %v", got)
	}
}

func TestUninvolved_namesOnlyThoseThatCannotHoldAnObject(t *testing.T) {
	archive := handler.Part("/srv", handler.KindArchive, "/manifest")

	r := NewRegistry(linked(t))
	r.Set("file", holding("file", handler.Path("/etc/a")))
	r.Set("archive", holding("archive", archive))
	r.Set("template", &Claimant{Name: "template", Partial: true})

	for id, want := range map[handler.Claim][]string{
		handler.Path("/etc/c"):  {"archive", "file"},
		handler.Path("/link/a"): {"archive"},
		archive:                 nil,
	} {
		got := r.Uninvolved([]handler.Claim{id})
		slices.Sort(got)

		if !slices.Equal(got, want) {
			t.Errorf("%v: got %q, want %q", id, got, want)
		}
	}
}

func TestUnclaimed_sparesWhatAnArchiveMayHold(t *testing.T) {
	const intact = `{"formatVersion": 1, "files": {"a": {}}}`

	for manifest, want := range map[string][]string{intact: {"/opt/b", "/c"}, "{": {"/c"}} {
		r, _ := hostWith(t, "manifest", manifest, "opt/a", "", "opt/b", "", "c", "")
		r.Set("one", holding("one", handler.Part("/opt", handler.KindArchive, "/manifest")))

		if got, err := r.Unclaimed([]string{"/opt/a", "/opt/b", "/c"}); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v", manifest, got, err)
		}
		if _, by := r.Listed("two", []string{"/opt/a"}); (by == "one") != (manifest == intact) {
			t.Errorf("%s: listed by %q", manifest, by)
		}
	}
}

func TestUnclaimed_isUnknownWhileAClaimMayBeMissing(t *testing.T) {
	partial, _ := hostWith(t)
	partial.Set("one", &Claimant{Partial: true})

	homeless, _ := hostWith(t, "etc/passwd/x", "")

	for name, r := range map[string]*Registry{"not synced": NewRegistry(linked(t)), "partial": partial, "no homes": homeless} {
		if _, err := r.Unclaimed([]string{"/a"}); err == nil {
			t.Errorf("%s: the file counts as unclaimed", name)
		}
	}
}

func TestSettled_waitsAfterEachChange(t *testing.T) {
	now := time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

	for name, change := range map[string]func(*Registry){
		"an edit":   func(r *Registry) { r.Set("one", holding("one", handler.Path("/a"))) },
		"an outage": func(r *Registry) { r.Complete(fs.ErrClosed, now) },
	} {
		r, _ := hostWith(t)
		change(r)
		r.Complete(nil, now)

		if early, late := r.Settled(now.Add(time.Second)), r.Settled(now.Add(quietPeriod)); early == nil || late != nil {
			t.Errorf("%s: got %v, then %v", name, early, late)
		}
	}
}

func TestRecheck_resolvesClaimsAgainAfterAChange(t *testing.T) {
	r, root := hostWith(t, "etc/a", "")
	r.Set("one", holding("one", handler.Path("/etc/a")))
	r.Set("two", holding("two", handler.Path("/link/a")))

	must.NoError(t, os.Symlink("etc", root+"/link"))
	must.NoError(t, r.Recheck("two"))

	r.HostChanged("one")

	if r.Recheck("two") == nil {
		t.Error("the conflict is not noticed")
	}
}

func TestSettled_noticesEachKindOfEdit(t *testing.T) {
	now := time.Unix(1000, 0)

	for name, edit := range map[string]func(*Registry){
		"none":    func(r *Registry) { r.Set("one", &Claimant{Digest: "a"}) },
		"digest":  func(r *Registry) { r.Set("one", &Claimant{Digest: "b"}) },
		"partial": func(r *Registry) { r.Set("one", &Claimant{Digest: "a", Partial: true}) },
		"removal": func(r *Registry) { r.Remove("one") },
	} {
		r, _ := hostWith(t)
		r.Set("one", &Claimant{Digest: "a"})
		r.Complete(nil, time.Time{})

		edit(r)
		r.Set("idle", new(Claimant))
		r.Complete(nil, now)

		if err := r.Settled(now.Add(29 * time.Second)); (err == nil) != (name == "none") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestComplete_keepsStoredClaimsUntilAllIsKnown(t *testing.T) {
	r := NewRegistry(linked(t))
	r.Set("stored", &Claimant{Name: "stored", Err: errNotLoaded})
	r.Set("invalid", &Claimant{Name: "invalid", Err: fs.ErrInvalid})

	for _, missing := range []error{fs.ErrClosed, nil} {
		r.Complete(missing, time.Time{})

		if r.Has("stored") != (missing != nil) || !r.Has("invalid") {
			t.Errorf("after %v: got %v", missing, r.members)
		}
	}
}

func TestRunner_triesEachTrait(t *testing.T) {
	r, _ := hostWith(t)
	r.Set("one", &Claimant{Name: "one"})
	r.Set("two", &Claimant{Name: "two", Commands: map[string]string{"undo": "id"}})

	if name, id := r.Snapshot().Runner("text", "undo"); name != "two" || id != "id" {
		t.Errorf("got %q, %q", name, id)
	}
}

func TestHostChanged_resolvesTheClaimsOfThatNodeConfigAgain(t *testing.T) {
	r, root := hostWith(t, "etc/a", "")
	r.Set("one", holding("one", handler.Path("/link/a")))
	r.Set("two", holding("two", handler.Path("/etc/a")))

	must.NoError(t, os.Symlink("etc", root+"/link"))
	r.HostChanged("one")

	if r.Conflict("two") == nil {
		t.Error("the conflict is not noticed")
	}
}

func TestSnapshot_IsCurrent(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(r *Registry, root string)
		want   bool
	}{
		{"a NodeConfig has run", func(r *Registry, _ string) {
			r.HostChanged("one")
			r.Changed()
		}, true},
		{"a NodeConfig is added", func(r *Registry, _ string) { r.Set("two", new(Claimant)) }, false},
		{"a NodeConfig is removed", func(r *Registry, _ string) { r.Remove("one") }, false},
		{"NodeConfigs are missing", func(r *Registry, _ string) { r.Complete(fs.ErrClosed, time.Time{}) }, false},
		{"a home has moved", func(_ *Registry, root string) {
			contract.Files("etc/passwd", "ops:x:1000:1000::/srv/ops:/bin/sh\n")(t, root)
		}, false},
	} {
		r, root := hostWith(t)
		r.Set("one", holding("one", handler.Path("~ops/a")))

		s := r.Snapshot()
		s.Holder(handler.Path("/a"))
		tt.change(r, root)

		if got := s.IsCurrent(); got != tt.want {
			t.Errorf("%s: IsCurrent() = %t, want %t", tt.name, got, tt.want)
		}
	}
}

func TestSnapshot_Set_replacesOnlyTheClaimsOfOneNodeConfig(t *testing.T) {
	r, _ := hostWith(t, "etc/a", "", "etc/b", "")
	r.Set("one", &Claimant{Claims: []handler.Claim{handler.Path("/etc/a"), handler.Path("/etc/b")}})
	r.Set("two", holding("two", handler.Path("/etc/b")))

	s := r.Snapshot()

	expect := func(want ...string) {
		t.Helper()

		if free, err := s.Unclaimed([]string{"/etc/a", "/etc/b"}); !slices.Equal(free, want) || err != nil {
			t.Errorf("got %q, %v, want %q", free, err, want)
		}
	}

	expect()

	earlier := s.Set("one", nil)
	expect("/etc/a")

	s.Set("one", earlier)
	expect()
}

func TestSnapshot_IsVacant(t *testing.T) {
	r, root := hostWith(t, "vacant/a", "", "direct/a", "", "linked/a", "", "above/a", "")
	must.NoError(t, os.Symlink("linked", root+"/link"))

	for _, file := range []string{"/direct/b", "/link/b", "/above/missing/b"} {
		r.Set(file, holding(file, handler.Path(file)))
	}

	for dir, want := range map[string]bool{"/vacant": true, "/direct": false, "/linked": false, "/above": false} {
		if got := r.Snapshot().IsVacant(dir); got != want {
			t.Errorf("%s: got %t", dir, got)
		}
	}
}
