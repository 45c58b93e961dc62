package primary

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A scene has the nodes a, b and c, and the volume data, which the store has on a at epoch 2.
type scene struct {
	*state.State

	record state.VolumeRecord
}

func newScene(t *testing.T, restored bool) *scene {
	records := &state.Records{}

	journal, journalErr := state.BeginTerm("term", state.Ranges{}, records)
	anyAgent := state.Requirements{Jail: func(apijail.Spec) (int, string) { return 1, "" }}

	cluster, err := state.New(journal, state.Ranges{}, anyAgent, nil, time.Now, records)
	if err := errors.Join(journalErr, err); err != nil {
		t.Fatal(err)
	}

	s := &scene{State: cluster, record: state.VolumeRecord{Node: "a", Unconfirmed: restored}}
	s.record.VolumeIdentity = jailapi.VolumeIdentity{ID: "x", Epoch: 2}
	s.Now = time.Hour

	for _, name := range []string{"a", "b", "c"} {
		s.AddNode(state.NodeRecord{Name: name, Restored: restored}).Status = clusterapi.Alive
	}

	return s
}

// report takes words about a node, and its copy as ID and epoch, such as "unapproved x2 used".
func (s *scene) report(name, text string) {
	node := s.Nodes[name]
	words := strings.Fields(text)
	has := func(word string) bool { return slices.Contains(words, word) }

	node.Lost = has("lost")
	node.Revoked = has("revoked")
	node.Restored = node.Restored && !has("new")

	if has("unapproved") {
		node.Status = clusterapi.AwaitingApproval
		node.FirstSubnets = 1
	}

	report := &clusterapi.Report{Capacity: clusterapi.Resources{Memory: 1}}

	if i := slices.IndexFunc(words, func(word string) bool { return len(word) == 2 }); i >= 0 {
		v := jailapi.Volume{Name: "data"}
		v.VolumeCopy = jailapi.VolumeCopy{Cluster: true, Pending: has("pending"), Fenced: has("fenced")}
		v.VolumeIdentity = jailapi.VolumeIdentity{ID: words[i][:1], Epoch: uint64(words[i][1] - '0')}

		if has("used") {
			v.Jails = []string{"db"}
		}

		if has("replaced") {
			v.Newer = 4
		}

		if has("damaged") {
			v.Problem = "it is damaged"
		}

		report.Volumes = []jailapi.Volume{v}
	}

	if !has("unreachable") {
		s.SetReport(node, report)
	}
}

func (s *scene) evaluate() string {
	s.SaveVolume("data", s.record)

	switch record := Gather(s.State, time.Minute).Elect("data"); {
	case record.SplitBrain:
		return "split brain"
	case record.BlockReason != "":
		return "unusable"
	default:
		return fmt.Sprint(record.Node, " ", record.ID, record.Epoch)
	}
}

func (s *scene) reportAll(nodes string) {
	for i, text := range strings.Split(nodes, "|") {
		s.report("abc"[i:i+1], text)
	}
}

func TestElect(t *testing.T) {
	for nodes, want := range map[string]struct{ normally, restored string }{
		"x2 used | |":                                        {"a x2", "a x2"},
		"x2 used | x1 |":                                     {"a x2", "a x2"},
		"x2 pending | x1 fenced |":                           {"a x2", "a x2"},
		"x2 used | x3 pending |":                             {"a x2", "a x2"},
		"x2 used | revoked x3 |":                             {"a x2", "a x2"},
		"x2 used | lost x2 |":                                {"a x2", "split brain"},
		"x2 used | | unreachable":                            {"a x2", "split brain"},
		"x2 used | | unapproved lost unreachable":            {"a x2", "split brain"},
		"unapproved x2 used | unapproved | lost unreachable": {"a x2", "a x2"},
		"x2 used | unapproved | lost unreachable":            {"a x2", "split brain"},
		"x2 used | x2 |":                                     {"split brain", "split brain"},
		"x2 used | x9 |":                                     {"split brain", "split brain"},
		"x2 used | y1 |":                                     {"a x2", "split brain"},
		"x2 | unapproved y3 used |":                          {"split brain", "split brain"},
		"x2 replaced | unapproved y4 used |":                 {"split brain", "b y4"},
		"| y4 used |":                                        {"a x2", "split brain"},
		"| unapproved y4 |":                                  {"split brain", "split brain"},
		"x2 | unapproved x3 used |":                          {"split brain", "b x3"},
		"x2 used | unapproved lost x3 used |":                {"split brain", "b x3"},
		"| unapproved x3 |":                                  {"split brain", "b x3"},
		"| unapproved new x3 used |":                         {"split brain", "split brain"},
		"x3 used | |":                                        {"split brain", "a x3"},
		"x2 fenced | x3 pending |":                           {"split brain", "split brain"},
		"x1 | |":                                             {"unusable", "unusable"},
		"y2 | |":                                             {"unusable", "split brain"},
		"x2 damaged | |":                                     {"unusable", "unusable"},
		"x2 replaced damaged | x3 | lost unreachable":        {"split brain", "unusable"},
		"new x2 used | |":                                    {"a x2", "a x2"},
		"| |":                                                {"a x2", "unusable"},
	} {
		for restored, want := range map[bool]string{false: want.normally, true: want.restored} {
			s := newScene(t, restored)
			s.reportAll(nodes)

			if got := s.evaluate(); got != want {
				t.Errorf("%s, restored %v: got %s, want %s", nodes, restored, got, want)
			}
		}
	}
}

func TestElect_fromOtherRecords(t *testing.T) {
	for _, tt := range []struct {
		record state.VolumeRecord
		nodes  string
		want   string
	}{
		{state.VolumeRecord{Node: "a", Unconfirmed: true}, "| |", "a 0"},
		{state.VolumeRecord{Node: "a"}, "x1 | |", "a x1"},
		{state.VolumeRecord{Node: "a"}, "x1 | x1 |", "split brain"},
		{state.VolumeRecord{Node: "removed"}, "x1 | |", "removed 0"},
		{state.VolumeRecord{Node: "a", BlockReason: "damaged"}, "unreachable | |", "unusable"},
		{state.VolumeRecord{Node: "a", BlockReason: "damaged"}, "x1 | |", "a x1"},
	} {
		s := newScene(t, false)
		s.record = tt.record
		s.reportAll(tt.nodes)

		if got := s.evaluate(); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestElect_waits(t *testing.T) {
	for name, prepare := range map[string]func(*scene){
		"for a node that was lost at the backup": func(s *scene) {
			s.reportAll("x2 | | lost unreachable")
			s.Now = time.Second
		},
		"for the node that has caused a split brain": func(s *scene) {
			s.reportAll("x2 | | unreachable")
			s.record.Unconfirmed = false
			s.record.SplitBrain = true
		},
		"before it gives Secrets to a node that the jail excludes": func(s *scene) {
			s.reportAll("| unapproved x3 used |")

			spec := apijail.Spec{NodeSelector: map[string]string{"zone": "safe"}, Volumes: []apijail.Volume{{Name: "data"}}}
			s.SaveJail(s.NewJail(state.JailRecord{Document: apijail.Jail{Spec: spec}}))
		},
	} {
		s := newScene(t, true)

		if prepare(s); s.evaluate() != "split brain" {
			t.Errorf("it does not wait %s", name)
		}
	}
}

func TestNextEpoch(t *testing.T) {
	for nodes, want := range map[string]uint64{"| |": 3, "| x7 pending |": 8, "x1 replaced | |": 5, "| | lost unreachable": 1001} {
		s := newScene(t, true)
		s.Clock = func() time.Time { return time.Unix(1000, 0) }
		s.reportAll(nodes)
		s.SaveVolume("data", s.record)

		if got := NextEpoch(s.State, "data"); got != want {
			t.Errorf("%s: got %d, want %d", nodes, got, want)
		}
	}
}
