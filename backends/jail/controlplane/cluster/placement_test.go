package cluster

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

func (s *simulation) label(node, key, value string) {
	must.Get(s.Nodes().Label(node, clusterapi.LabelRequest{Set: map[string]string{key: value}}))
}

func selecting(key, value string) func(*apijail.Spec) {
	return func(spec *apijail.Spec) { spec.NodeSelector = map[string]string{key: value} }
}

func (s *simulation) applyService(name string, replicas int, image string, edits ...func(*apijail.Spec)) error {
	doc, resolved := serviceDoc(name, replicas, image)
	doc.Spec.ProgressDeadlineSeconds = 15

	for _, edit := range edits {
		edit(&doc.Spec.Template)
	}

	return second(s.Services().Apply(doc, resolved))
}

func TestNodeSelector(t *testing.T) {
	s := simulate(3).useMachines()
	s.label("node-1", "disk", "ssd-old")
	must.Do(s.applyService("web", 2, "v1", selecting("disk", "ssd")))
	s.run(3)
	contains(t, must.Get(s.Services().Get("web")).Message, "no node fits: nodeSelector does not match (3)")

	s.label("node-3", "disk", "ssd")
	s.label("node-3", "zone", "a")
	s.run(1)
	s.restart()
	contains(t, s.converge("web"), "true")
	contains(t, s.nodesOf("web"), "[node-3 node-3]")
	contains(t, must.Get(s.Nodes().Get("node-3")).Labels, "map[disk:ssd zone:a]")
	contains(t, s.hosts[2].received.Jails["web-0"].Jail.Spec.NodeSelector, "map[]")

	s.label("node-2", "disk", "ssd")
	must.Get(s.Nodes().Label("node-3", clusterapi.LabelRequest{Remove: []string{"disk"}}))
	s.run(10)
	contains(t, s.nodesOf("web"), "[node-3 node-3]")

	must.Do(s.applyService("web", 2, "v2", selecting("disk", "ssd")))
	contains(t, s.converge("web"), "true")
	contains(t, s.nodesOf("web"), "[node-2 node-2]")

	forged := clusterapi.LabelRequest{Set: map[string]string{"zone": "a,disk=ssd"}}
	contains(t, second(s.Nodes().Label("node-1", forged)), "must have a value of")
}

func TestRequests(t *testing.T) {
	tests := map[string]apijail.Resources{
		"{10 134217728}":   {},
		"{200 1073741824}": {CPU: "2", Memory: "1G"},
		"{50 8388608}":     {CPU: "64", Memory: "64G", Requests: apijail.Requests{CPU: "0.5", Memory: "8M"}},
	}

	for want, resources := range tests {
		s := simulate(1)
		must.Do(s.applyService("web", 1, "v1", func(spec *apijail.Spec) { spec.Resources = resources }))
		s.run(3)
		s.restart()

		contains(t, must.Get(s.Nodes().Get("node-1")).Committed, want)
	}
}

func sharing(group string, names ...string) func(*apijail.Spec) {
	return func(spec *apijail.Spec) {
		for _, name := range names {
			spec.Volumes = append(spec.Volumes, apijail.Volume{Name: name, Shared: true, Group: group})
		}
	}
}

func TestSharedVolume_keepsItsJailsTogether(t *testing.T) {
	s := simulate(3).useMachines()
	s.hosts[0].machine.noRegistry = true // which must not send one of them elsewhere alone

	must.Do(s.applyService("writer", 2, "v1", sharing("", "uploads")))
	must.Do(s.applyService("reader", 1, "v1", sharing("", "uploads")))
	s.run(1)
	must.Do(s.applyJail("backup", "", sharing("", "uploads")))
	s.run(10)

	s.hosts[0].machine.noRegistry = false
	s.run(10)

	contains(t, s.running(), "map[backup:node-1 reader-0:node-1 writer-0:node-1 writer-1:node-1]")
	contains(t, s.hosts[0].machine.created, "map[uploads:1]")
}

func TestVolumeGroup_leavesRoomForAJailThatNeedsBoth(t *testing.T) {
	for _, inOnePass := range []bool{true, false} {
		s := simulate(3).useMachines()
		must.Do(s.applyService("a", 1, "v1", sharing("shop", "first")))

		if !inOnePass {
			s.run(5)
			s.restart()
		}

		must.Do(s.applyService("b", 1, "v1", sharing("shop", "second")))
		s.run(5)
		must.Do(s.applyService("c", 1, "v1", sharing("shop", "first", "second")))

		contains(t, s.converge("c"), "true")
	}
}

func after(name string, condition apijail.Condition) func(*apijail.Spec) {
	return func(spec *apijail.Spec) { spec.DependsOn = []apijail.Dependency{{Name: name, Condition: condition}} }
}

// migrate applies a job that needs the database.
func (s *simulation) migrate(version string) {
	job := apijail.Jail{Metadata: apijail.Metadata{Name: "migrate"}}
	job.Spec = apijail.Spec{Image: completes, RestartPolicy: apijail.OnFailure, Env: []apijail.EnvVar{{Value: version}}}
	after("db", apijail.Ready)(&job.Spec)

	must.Get(s.Jails().Apply(&job, clusterapi.Image{Ref: completes}, "", false))
}

// migrated reports whether the job has really completed.
func (s *simulation) migrated(version string) bool {
	for _, h := range s.hosts {
		if job := h.machine.processes["migrate"]; job != nil {
			return job.restartAt == version && job.age > lifetime
		}
	}

	return false
}

func TestDependencies_startInOrder(t *testing.T) {
	s := simulate(3).useMachines()

	must.Do(s.applyService("web", 2, "v1", after("migrate", apijail.Completed)))
	s.migrate("1")
	s.run(60) // longer than the deadline

	web := must.Get(s.Services().Get("web"))
	contains(t, fmt.Sprintf("%v %q", s.running(), web.Failure), `map[] ""`)
	contains(t, web.Message, "web-0: waiting for jail migrate to be completed")
	contains(t, must.Get(s.Jails().Get("migrate")).Message, "waiting for db, which is neither a service nor a jail")

	must.Do(s.applyService("db", 1, startsSlowly))

	for second := range 60 {
		s.run(1)

		if second%7 == 0 {
			s.restart()
		}

		running := s.running()
		if (running["migrate"] != "" && s.working("db") == 0) || (running["web-0"] != "" && !s.migrated("1")) {
			t.Fatalf("too early: %v", running)
		}
	}

	contains(t, s.converge("web"), "true")
	contains(t, s.applyService("db", 1, "v1", after("web", apijail.Ready)), "db -> web -> migrate -> db")
}

func TestDependencies_holdUpOnlyAnUpdate(t *testing.T) {
	s := simulate(3).useMachines()
	must.Do(s.applyService("db", 1, "v1"))
	s.migrate("1")
	must.Do(s.applyService("web", 1, "v1", after("migrate", apijail.Completed)))
	contains(t, s.converge("web"), "true")

	must.Do(s.applyService("db", 1, neverReady))
	s.migrate("2")
	s.run(5)

	// A revision that has proved itself scales and moves.
	must.Do(s.applyService("web", 2, "v1", after("migrate", apijail.Completed)))
	must.Get(s.Nodes().Drain(s.hostOf("web-0").name))
	s.run(30)
	contains(t, s.webHasConverged(), "true")

	must.Do(s.applyService("web", 2, "v2", after("migrate", apijail.Completed)))
	s.run(60)
	contains(t, fmt.Sprint(s.working("web", "v1"), s.working("web", "v2"), s.migrated("2")), "2 0 false")

	must.Do(s.applyService("db", 1, "v2"))
	contains(t, s.converge("web"), "true")
	contains(t, fmt.Sprint(s.working("web", "v2"), s.migrated("2")), "2 true")
}

// An agent protects the root of a jail, but must not refuse to update a stateless replica.
func TestAssignment_marksOnlyReplicas(t *testing.T) {
	s := simulate(1).useMachines()
	s.deploy("web", 1, "v1")
	must.Do(s.applyJail("app", ""))
	contains(t, s.converge("web"), "true")

	for name, want := range map[string]string{"web-0": "web", "app": ""} {
		if got := s.hosts[0].received.Jails[name].Jail.Metadata.Labels[clusterapi.ServiceLabel]; got != want {
			t.Errorf("%s has the label %q, want %q", name, got, want)
		}
	}
}
