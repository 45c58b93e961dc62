package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// acceptTimeout is how long an agent has to respond after the controller has told it to update. It
// is also the default pause before a node that was skipped gets another turn.
const acceptTimeout = time.Minute

// reportTimeout limits two waits for news from a node. A new rollout waits this long for the node
// that should update first to see the revision. If a node is deleted, the controller waits this
// long to learn whether its update had begun.
const reportTimeout = 10 * time.Second

// Decision lists the actions that Decide asks of the controller, such as assigning slots and draining nodes. Its maps
// and lists refer to nodes by name.
type Decision struct {
	// Status is the new status of the RolloutPolicy. The caller must store it before it takes any other action.
	Status v1alpha1.RolloutPolicyStatus
	// Slots are the new values of NodeState spec.slot.
	Slots map[string]v1alpha1.SlotSpec
	// Cordon and Drain map each node that must be cordoned or drained to the ID of the slot that requires this.
	Cordon   map[string]int64
	Drain    map[string]int64
	Uncordon []string
	// Reboots are the new values of NodeState spec.confirmedReboot.
	Reboots map[string]int64
	// Protect lists the nodes whose protection from autoscalers must change: true adds it, and false removes it.
	Protect map[string]bool
}

// Acts reports whether there is anything to do besides storing Status.
func (d Decision) Acts() bool {
	return len(d.Slots)+len(d.Cordon)+len(d.Drain)+len(d.Uncordon)+len(d.Reboots)+len(d.Protect) > 0
}

// Repairs reports whether the node update with the given slot ID is a repair, which undoes or corrects another rollout.
func (d Decision) Repairs(id int64) bool {
	return slices.ContainsFunc(d.Status.Slots, func(slot v1alpha1.Slot) bool {
		return slot.Spec.ID == id && slot.Spec.Purpose == v1alpha1.PurposeRepair
	})
}

// Decide returns the next step of all rollouts.
func Decide(c Cluster) Decision {
	c.Now = c.Now.Truncate(time.Second) // the API server stores times in whole seconds

	c.Nodes = slices.Clone(c.Nodes)
	slices.SortFunc(c.Nodes, func(a, b *Node) int { return cmp.Compare(a.Name, b.Name) })

	d := decider{
		Cluster: c,
		slotted: map[string]bool{},
		overdue: map[string]bool{},
		Decision: Decision{
			Slots:   map[string]v1alpha1.SlotSpec{},
			Cordon:  map[string]int64{},
			Drain:   map[string]int64{},
			Reboots: map[string]int64{},
			Protect: map[string]bool{},
		},
	}

	d.controlPlane = slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return !n.IsControlPlane() })

	d.initSlotID()
	d.collectTombstones()
	d.collectRevisions()
	slots := d.releaseSlots()

	for _, r := range d.revisions {
		d.detectLateFailures(r)
		d.excuseLostNode(r)
		d.reviewRetries(r)
	}

	d.combinations = newCombinations(d.revisions)
	for _, r := range d.revisions {
		d.recordClashes(r)
	}

	for _, slot := range slots {
		d.advance(slot)
	}

	planner{decider: &d}.assignSlots()

	for _, r := range d.revisions {
		d.record(r)
	}

	d.recordVerified()
	d.cleanUp()
	return d.Decision
}

// decider holds the input, the output and the intermediate state of one call of Decide.
type decider struct {
	Cluster
	Decision
	revisions []*revision     // oldest first
	slotted   map[string]bool // the nodes that hold a slot
	overdue   map[string]bool // the nodes whose slot has missed its deadline

	controlPlane []*Node
	combinations *combinations
}

// initSlotID initializes the counter that numbers node updates (Status.LastSlotID) with the highest
// number in the RolloutPolicy or on any node. No number is then reused after the policy was
// recreated or restored.
func (d *decider) initSlotID() {
	// This also stops a controller with a stale policy: the higher ID forces it to write the
	// status, and that write fails with a conflict.
	last := d.Policy.Status.LastSlotID
	for _, n := range d.Nodes {
		last = max(last, n.CordonedFor)
		if g := n.State.Spec.Slot; g != nil {
			last = max(last, g.ID)
		}
	}

	d.Status.LastSlotID = last
}

func (d *decider) node(name string) *Node {
	i, found := slices.BinarySearchFunc(d.Nodes, name, func(n *Node, name string) int {
		return cmp.Compare(n.Name, name)
	})

	if found {
		return d.Nodes[i]
	}

	return nil
}

func (d *decider) revision(config, id string) *revision {
	for _, r := range d.revisions {
		if r.Revision == id && r.NodeConfig == config {
			return r
		}
	}

	return nil
}

// collectRevisions builds d.revisions from the rollouts that the policy records and from the agents' reports.
func (d *decider) collectRevisions() {
	configs := slices.DeleteFunc(slices.Clone(d.Configs), func(nc v1alpha1.NodeConfig) bool {
		return !Enabled(&nc)
	})

	slices.SortFunc(configs, func(a, b v1alpha1.NodeConfig) int { return compareAge(&a, &b) })

	for _, recorded := range d.Policy.Status.Rollouts {
		d.resume(recorded, configs)
	}

	for i := range configs {
		d.observeReports(&configs[i])
	}

	for _, r := range d.revisions {
		if i := slices.IndexFunc(d.Policy.Status.Verified, r.isVerifiedBy); i >= 0 {
			r.verification = &d.Policy.Status.Verified[i]
		}
	}
}

// compareAge orders NodeConfigs oldest first, because a newer NodeConfig may depend on an older one.
func compareAge(a, b *v1alpha1.NodeConfig) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// resume adds a rollout from the RolloutPolicy's status to d.revisions, so that it continues. It
// does so only if the rollout's NodeConfig is in enabled, the NodeConfigs that currently use
// rollouts.
func (d *decider) resume(recorded v1alpha1.RolloutProgress, enabled []v1alpha1.NodeConfig) {
	i := slices.IndexFunc(enabled, func(nc v1alpha1.NodeConfig) bool { return nc.UID == recorded.UID })
	if i >= 0 {
		d.revisions = append(d.revisions, &revision{RolloutProgress: *recorded.DeepCopy(), config: &enabled[i]})
		return
	}

	// Keep the record of a halted rollout, so that switching to Audit mode and back does not lift the halt.
	stillHasRollout := slices.ContainsFunc(d.Configs, func(nc v1alpha1.NodeConfig) bool {
		return nc.UID == recorded.UID && nc.Spec.Rollout != nil
	})

	halted := recorded.State == v1alpha1.RolloutHalted || recorded.Undo != nil
	if halted && stillHasRollout {
		d.Status.Rollouts = append(d.Status.Rollouts, recorded)
	}
}

// observeReports reads each node's rollout report for a NodeConfig, and adds the node to the rollout of the reported
// revision.
func (d *decider) observeReports(nc *v1alpha1.NodeConfig) {
	selector := Selector(nc)

	for _, r := range d.revisions {
		if r.config == nc {
			r.corrected = d.corrected(r)
		}
	}

	var r *revision // the revision of the previous node, which most nodes share
	for _, n := range d.Nodes {
		report := n.Report(nc)
		leaving := report.Leaving && nc.Spec.Prune
		selected := leaving || selector.Matches(n.Labels)
		involved := selected || n.State.AcceptedSlot(nc.Name).ID != 0

		if report.UpdateRevision == "" || !involved {
			continue
		}

		if id := d.identify(nc, report); r == nil || r.Revision != id {
			r = d.findOrStart(nc, id)
		}

		r.observe(n, report, selected, d.Now)
	}
}

// identify returns the revision ID of the rollout that a node's report belongs to. Unchanged
// content under a new ID belongs to its original rollout, so that earlier failures still count. But
// if the edit has changed the content for a node that failed, the new ID starts a new rollout.
func (d *decider) identify(nc *v1alpha1.NodeConfig, report v1alpha1.NodeRollout) string {
	if first := d.revision(nc.Name, report.FirstRevision); first != nil && first.corrected {
		return report.UpdateRevision
	}

	return report.OriginalRevision()
}

// corrected reports whether a node on which a revision failed now has different content to try. With templates, an edit
// can fix the content for that node and leave it unchanged for all other nodes.
func (d *decider) corrected(r *revision) bool {
	return slices.ContainsFunc(r.Failures, func(failure v1alpha1.NodeIssue) bool {
		n := d.node(failure.Node)
		if n == nil {
			return false
		}

		report := n.Report(r.config)
		sameContent := report.Concerns(r.Revision)
		current := report.UpdateRevision != "" && report.ObservedGeneration >= r.ObservedGeneration

		return current && !sameContent && !failed(report)
	})
}

// findOrStart returns the rollout of a revision. If this is the first report of the revision, it starts a new rollout.
func (d *decider) findOrStart(nc *v1alpha1.NodeConfig, id string) *revision {
	if r := d.revision(nc.Name, id); r != nil {
		return r
	}

	r := &revision{
		config: nc,
		RolloutProgress: v1alpha1.RolloutProgress{
			NodeConfig:  nc.Name,
			UID:         nc.UID,
			Revision:    id,
			StartTime:   metav1.NewTime(d.Now),
			FirstSlotID: d.Status.LastSlotID + 1,
		},
	}

	d.revisions = append(d.revisions, r)

	return r
}

// detectLateFailures records a failure for each node that broke after its update to r had
// succeeded: its agent reports an error, or the Node is NotReady or under pressure.
//
// The Node's conditions are ignored if it is under maintenance, if it was already unhealthy, or if
// the rollout has long been idle. Nodes that got r while joining the cluster are ignored entirely.
func (d *decider) detectLateFailures(r *revision) {
	r.AlreadyNotReady = slices.DeleteFunc(r.AlreadyNotReady, func(name string) bool {
		n := d.node(name)
		return n == nil || n.healthy()
	})

	for _, n := range r.updated {
		if r.hasJoined(n) {
			continue
		}

		if cause := n.Report(r.config).Error; cause != "" {
			r.fail(v1alpha1.NodeIssue{Node: n.Name, Message: "after its update: " + cause}, d.Now)
			continue
		}

		cordonedByOthers := n.Cordoned && n.CordonedFor == 0
		maintained := d.busy(n) || n.Starting || n.Leaving || cordonedByOthers
		exempt := maintained || r.idle(d.Now) || slices.Contains(r.AlreadyNotReady, n.Name)

		switch {
		case exempt:
		case !n.Ready:
			r.fail(unconfirmed(n.Name, n.UID, "the Node became NotReady after its update"), d.Now)
		case n.Pressure != "":
			r.fail(unconfirmed(n.Name, n.UID, "the Node has "+string(n.Pressure)+" after its update"), d.Now)
		}
	}
}

// busy reports whether a node is updating, or has permission to start at any moment.
func (d *decider) busy(n *Node) bool {
	// Check the NodeState as well as the policy's slots, which are lost if the policy is deleted.
	_, assigned := n.State.OpenSlot()
	return d.slotted[n.Name] || assigned || IsUpdating(n.State)
}

// unavailable returns why a node counts towards the limits on unavailable nodes, such as "updating" or "cordoned". It
// returns "" if the node is available.
func (d *decider) unavailable(n *Node) string {
	switch {
	case d.busy(n):
		return "updating"
	case !n.healthy():
		return n.problem()
	case n.Cordoned:
		return "cordoned"
	}

	return ""
}

// awaitReports returns an error if a selected node has not reported the given revision yet. The error keeps the rollout
// open, so that the nodes that have already updated can still be rolled back if the late node fails.
func (d *decider) awaitReports(r *revision) error {
	// Do not wait for a revision that prunes deselected nodes. The nodes that are still selected never report it.
	if r.idle(d.Now) || r.Leaving {
		return nil
	}

	selector := Selector(r.config)
	for _, n := range d.Nodes {
		report := n.Report(r.config)
		hasRevision := report.Concerns(r.Revision)

		current := report.ObservedGeneration == r.config.Generation &&
			(hasRevision || report.Phase == v1alpha1.PhaseIdle)
		if !current && !n.Starting && selector.Matches(n.Labels) {
			return fmt.Errorf("the agent on %s has not reported revision %s", n.Name, r.Revision)
		}
	}

	return nil
}

// record adds a rollout to the status, unless it is complete or superseded.
func (d *decider) record(r *revision) {
	if len(r.waiting) == 0 && !r.halted() {
		r.blocked = d.awaitReports(r)
	}

	if len(r.Failures) > 0 {
		r.combinedWith = namesOf(d.combinations.suspects(r, d.node(r.Failures[0].Node)))
	}

	r.summarize(d.Now)

	superseded := !r.reported && slices.ContainsFunc(d.revisions, func(other *revision) bool {
		return other.config == r.config &&
			other.reported &&
			other.ObservedGeneration == r.config.Generation &&
			r.ObservedGeneration <= other.ObservedGeneration
	})

	finished := r.State == v1alpha1.RolloutFinished
	abandoned := superseded && len(r.active)+len(r.joining) == 0
	succeeded := finished && len(r.Failures) == 0

	if abandoned || succeeded {
		return
	}
	if finished && len(r.updated) > 0 {
		r.FirstSlotID = d.Status.LastSlotID + 1 // a later failure must not roll back the nodes updated so far
	}

	d.Status.Rollouts = append(d.Status.Rollouts, r.RolloutProgress)
}

// cleanUp withdraws unused permissions to update that the RolloutPolicy no longer lists, and
// uncordons the nodes that no longer need Keel's cordon. It also protects updating nodes from
// deletion by autoscalers, and ends that protection for all other nodes.
func (d *decider) cleanUp() {
	for _, n := range d.Nodes {
		if g, open := n.State.OpenSlot(); open && !d.slotted[n.Name] {
			g.Revoked = true
			d.Slots[n.Name] = g
		}

		if n.CordonedFor != 0 && !d.busy(n) && !n.failsChecks() {
			d.Uncordon = append(d.Uncordon, n.Name)
		}

		if busy := d.busy(n); busy != n.Protected {
			d.Protect[n.Name] = busy
		}
	}
}
