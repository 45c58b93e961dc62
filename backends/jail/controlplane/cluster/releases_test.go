package cluster

import (
	"maps"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

func (s *simulation) starts() (count int) {
	for _, h := range s.hosts {
		count += h.machine.starts
	}

	return count
}

func TestUpdate_startsEachReplicaOnce(t *testing.T) {
	for replicas := 1; replicas <= 3; replicas++ {
		s := serving(t, replicas)

		for _, version := range []string{"v2", startsSlowly, "v1"} {
			before := s.starts()

			s.deploy("web", replicas, version)
			s.serveUntil(t, s.webHasConverged)
			s.restart()
			s.run(10)

			if starts := s.starts() - before; starts != replicas || s.working("web", version) != replicas {
				t.Errorf("%d replicas of %s took %d starts: %v", replicas, version, starts, s.running())
			}
		}
	}
}

func TestUpdate_withdrawsTheOldReplicaAtTheEndOfTheObservation(t *testing.T) {
	for crashes, want := range []string{"v2", "v1"} {
		s := serving(t, 1)
		s.deploy("web", 1, "v2", func(spec *apijail.ServiceSpec) { spec.MinReadySeconds = new(20) })
		s.serveUntil(t, func() bool { return s.state.Jails["web-0"].Withdrawn != 0 })

		web := s.state.Services["web"]
		contains(t, s.state.Now-web.Replicas[1].Observed.ReadySince >= 16*time.Second, "true")
		contains(t, s.state.Available(web, web.Replicas[1]), "false")
		contains(t, len(s.state.Endpoints(web).Standby), "1")

		before := s.starts()
		s.hostOf("web-1").machine.processes["web-1"].restarts += crashes
		s.serveUntil(t, s.webHasConverged)

		contains(t, s.working("web", want), "1")
		contains(t, s.starts()-before, "0")
	}
}

func TestUpdate_withdrawsNoReplicaEarlyThatMayBeNeeded(t *testing.T) {
	for name, prepare := range map[string]func(*simulation, *apijail.ServiceSpec){
		"the kernel tries no standby": func(_ *simulation, spec *apijail.ServiceSpec) { spec.DataPath = apijail.Kernel },
		"another is not ready": func(s *simulation, _ *apijail.ServiceSpec) {
			s.hostOf("web-1").machine.processes["web-1"].age = -1000
		},
	} {
		s := serving(t, 2)
		s.deploy("web", 2, "v2", func(spec *apijail.ServiceSpec) {
			spec.MinReadySeconds = new(20)
			prepare(s, spec)
		})

		s.serveUntil(t, func() bool { return s.state.Jails["web-0"].Withdrawn+s.state.Jails["web-1"].Withdrawn != 0 })

		if !s.state.Available(s.state.Services["web"], s.state.Jails["web-2"]) {
			t.Errorf("%s: the new replica is not proven", name)
		}
	}
}

func TestUpdate_retiresNoReplicaForOneWithoutANode(t *testing.T) {
	s := serving(t, 1)
	s.deploy("web", 1, fitsNoNode)
	s.run(3)

	contains(t, s.state.Services["web"].Declares(0), "true")
}

func TestUpdate_inheritsNoRootFromAnAbandonedVersion(t *testing.T) {
	s := serving(t, 1)
	s.deploy("web", 1, neverReady)
	s.run(5)

	abandoned := s.state.Jails["web-1"].Template
	wasDeleted := false

	s.deploy("web", 1, "v2")
	s.serveUntil(t, func() bool {
		if replica := s.state.Jails["web-1"]; replica != nil && replica.Template == abandoned {
			wasDeleted = replica.Deleting
		}

		return s.webHasConverged()
	})

	contains(t, wasDeleted, "true")
	contains(t, s.working("web", "v2"), "1")
}

func TestUpdate_isRolledBackInItsSoakPeriod(t *testing.T) {
	tests := map[string]struct {
		service  string
		replicas int
		after    int // seconds
		crashes  int // of one replica
		want     string
	}{
		"repeated crashes":      {"web", 1, 60, 2, "v1"},
		"one crash":             {"web", 1, 60, 1, "v2"},
		"after the period":      {"web", 1, 310, 2, "v2"},
		"another replica works": {"web", 2, 60, 2, "v2"},
		"data may have changed": {"db", 1, 60, 2, "v2"},
	}

	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := simulate(3).useMachines()

			for _, version := range []string{"v1", "v2"} {
				s.deploy(tt.service, tt.replicas, version)
				contains(t, s.converge(tt.service), "true")
			}

			s.run(tt.after)

			for _, replica := range s.state.Services[tt.service].Replicas {
				s.hostOf(replica.Name()).machine.processes[replica.Name()].restarts += tt.crashes
				break
			}

			s.run(60)
			contains(t, s.state.Services[tt.service].Image.Ref, tt.want)
			contains(t, s.state.Services[tt.service].Rollout.State, clusterapi.Complete)
		})
	}
}

func TestUpdate_staysAfterCrashesThatAreNotItsFault(t *testing.T) {
	for name, event := range map[string]func(*simulation){
		"the operator has returned to it": func(s *simulation) {
			s.deploy("web", 1, "v3")
			s.converge("web")
			must.Get(s.Services().Undo("web", 0))
			s.converge("web")
		},
		"its database is down": func(s *simulation) {
			s.deploy("db", 1, neverReady)

			for _, service := range s.state.Services {
				service.Document.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop"}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := serving(t, 1)
			s.deploy("web", 1, "v2")
			s.serveUntil(t, s.webHasConverged)

			event(s)

			s.hostOf("web-1").machine.processes["web-1"].restarts += 2
			s.run(60)
			contains(t, s.state.Services["web"].Image.Ref, "v2")
		})
	}
}

func withUploads(spec *apijail.ServiceSpec) {
	uploads := apijail.Volume{Name: "uploads", MountPath: "/uploads", Size: "1G", Shared: true}
	spec.Template.Volumes = append(spec.Template.Volumes, uploads)
}

func withOwnVolume(spec *apijail.ServiceSpec) {
	spec.Template.Volumes = append(spec.Template.Volumes, apijail.Volume{Name: "own", MountPath: "/own", Size: "1G"})
}

func TestUpdate_addsAVolumeWhileTheServiceServes(t *testing.T) {
	s := serving(t, 1)

	s.deploy("web", 1, neverReady, withUploads)
	s.serveUntil(t, s.webHasConverged)
	contains(t, s.webFailure(), "was rolled back")

	s.deploy("web", 1, "v2", withUploads)
	s.serveUntil(t, s.webHasConverged)
	contains(t, s.working("web", "v2"), "1")
}

func TestUpdate_givesAFirstVolumeOneWriterWheneverTheNextUpdateComes(t *testing.T) {
	for at := range 15 {
		s := serving(t, 1)
		s.deploy("web", 1, "v2", withUploads)

		for second := range 60 {
			if second == at {
				s.deploy("web", 1, "v3", withUploads)
			}

			s.run(1)

			if s.working("web", "v2", "v3") > 1 {
				t.Fatalf("after %d s: two writers in %v", at, s.running())
			}
		}

		contains(t, s.working("web", "v3"), "1")
		contains(t, s.webHasConverged(), "true")
	}
}

func TestUpdate_completesForSeveralReplicasWithAFirstVolume(t *testing.T) {
	for _, edit := range []func(*apijail.ServiceSpec){withUploads, withOwnVolume} {
		s := serving(t, 2)
		s.deploy("web", 2, "v2", edit)
		s.serveUntil(t, s.webHasConverged)

		contains(t, s.working("web", "v2"), "2")
	}
}

func TestUpdate_givesAVolumeNoSecondWriter(t *testing.T) {
	tests := map[string]struct {
		edit func(*apijail.ServiceSpec)
		want string // the most replicas at a time
	}{
		"by default":             {func(*apijail.ServiceSpec) {}, "1"},
		"when the index changes": {withOwnVolume, "1"},
		"unless that is allowed": {func(spec *apijail.ServiceSpec) { spec.UpdateOrder = apijail.StartFirst }, "2"},
	}

	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := serving(t, 1)
			s.deploy("web", 1, "v2", withUploads)
			s.serveUntil(t, s.webHasConverged)

			s.deploy("web", 1, "v3", withUploads, tt.edit)

			most := 0
			home := s.hostOf("web-1")

			for second := range 60 {
				home.machine.agentDown = second < 5 // so the old replica takes its time to stop
				s.run(1)

				placed := maps.Clone(s.state.Jails)
				maps.DeleteFunc(placed, func(_ string, j *state.Jail) bool { return j.Node == "" })
				most = max(most, len(placed))
			}

			contains(t, most, tt.want)
			contains(t, s.working("web", "v3"), "1")
		})
	}
}

func TestUpdate_changesThePortReplicaByReplica(t *testing.T) {
	s := serving(t, 1)

	for _, step := range [][2]string{{neverReady, ":80]"}, {"v2", ":81]"}} {
		s.deploy("web", 1, step[0], func(spec *apijail.ServiceSpec) { spec.Port = 81 })
		s.run(1)
		contains(t, must.Get(s.Services().Get("web")).Endpoints, ":80]")
		contains(t, s.state.Jails["web-1"].Document.Metadata.Labels[clusterapi.NewPortLabel], "81")

		s.serveUntil(t, s.webHasConverged)
		contains(t, must.Get(s.Services().Get("web")).Endpoints, step[1])
	}
}

func TestNeededImages_includeWhatARollbackNeeds(t *testing.T) {
	s := simulate(1).useMachines()

	for _, image := range []string{"web@old", "web@good", "web@new"} {
		s.deploy("web", 1, image)
		contains(t, s.converge("web"), "true")
	}

	s.state.Nodes["node-1"].Report.Images = []string{"good", "new", "old", "other"}
	contains(t, must.Get(s.Nodes().NeededImages("node-1")), "[good new]")

	s.restart()
	contains(t, second(s.Nodes().NeededImages("node-1")), "has not reported")
}
