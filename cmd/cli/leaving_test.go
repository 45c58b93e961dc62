package cli

import (
	"testing"

	"github.com/tlspu/keel/test/support/commits"
)

func TestSoakCommits_apply(t *testing.T) {
	commits.Seeds(t, 4, func(t *testing.T, seed uint64) {
		s := newSite(t)

		commit := func(manifests map[string]string) {
			s.remove("")

			for name, manifest := range manifests {
				s.write("site/"+name+".yaml", manifest)
			}

			code, stdout, stderr := s.runReal("apply", "-f", s.dir+"/site", "--root", s.dir+"/root")
			t.Logf("exit %d\n%s%s", code, stdout, stderr)
		}

		commits.Run(t, commits.System{Roots: []string{s.dir + "/root"}, Rollout: seed%2 == 1, Commit: commit}, seed, 6)
	})
}

func TestApply_prunesDespiteAnOldFailure(t *testing.T) {
	for name, failure := range map[string]string{"invalid": "interval: 1ms, " + fileSpec("b", "content: a"), "failing": fileSpec("hosts/b", "content: a")} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.declare("bob.yaml", "bob", "prune: true, "+fileSpec("bob", "content: a"))
			s.declare("b.yaml", "b", failure)
			s.runReal("apply", "-f", s.dir+"/site", "--root", s.dir+"/root")
			s.expectFile("bob", "a")

			s.remove("bob.yaml")
			s.runReal("apply", "-f", s.dir+"/site", "--root", s.dir+"/root")
			s.expectFile("bob", "")
		})
	}
}

func TestApply_prunesDespiteDriftInAuditMode(t *testing.T) {
	s := newSite(t)
	s.declare("bob.yaml", "bob", "prune: true, "+fileSpec("bob", "content: a"))
	s.expect("apply -f site", 0)

	s.remove("bob.yaml")
	s.declare("b.yaml", "b", "mode: Audit, "+fileSpec("b", "content: a"))
	s.runReal("apply", "-f", s.dir+"/site", "--root", s.dir+"/root")
	s.expectFile("bob", "")
}

func TestApply_keepsWaitingAfterOtherCommands(t *testing.T) {
	const delayed = "its possible replacement has succeeded (new)"

	s := newSite(t)
	old := "prune: true, " + fileSpec("old", "content: a")
	broken := fileSpec("hosts/new", "content: a")

	s.declare("a.yaml", "old", old)
	s.expect("apply -f site", 0)

	// The same commit is made, reverted and made again.
	for range 2 {
		s.declare("a.yaml", "new", broken)
		s.expect("apply -f site --dry-run", 16, delayed)
		s.expect("apply -f site", 16, delayed)
		s.expect("apply -f site/a.yaml", 16)
		s.expect("apply -f site", 16, delayed)
		s.expectFile("old", "a")

		s.declare("a.yaml", "old", old)
		s.expect("apply -f site", 0)
	}
}

func TestApply_rollsBackAReplacementWithThePruning(t *testing.T) {
	s := newSite(t)
	s.declare("a.yaml", "old", "prune: true, rollout: {}, "+fileSpec("old", "content: a"))
	s.expect("apply -f site", 0)

	s.declare("a.yaml", "first", fileSpec("first", "content: a"))
	s.declare("b.yaml", "second", fileSpec("hosts/second", "content: a"))
	s.expect("apply -f site", 16, "rolled back: second: ", "applied together: first, second, old", "keel node prune old")
	s.expectFile("old", "a")
	s.expectFile("first", "")

	s.declare("b.yaml", "second", fileSpec("second", "content: a"))
	s.expect("apply -f site", 0)
	s.expectFile("old", "")
	s.expectFile("first", "a")
}

func TestApply_keepsWaitingOnceAnUnreadableFileIsRepaired(t *testing.T) {
	s := newSite(t)
	s.declare("a.yaml", "old", "prune: true, "+fileSpec("old", "content: a"))
	s.expect("apply -f site", 0)

	s.declare("a.yaml", "new", "prune: true, "+fileSpec("hosts/new", "content: a"))
	s.write("site/b.yaml", "}")
	s.runReal("apply", "-f", s.dir+"/site", "--root", s.dir+"/root")

	s.remove("b.yaml")
	s.expect("apply -f site", 16, "keel node prune old")
	s.expectFile("old", "a")
}
