package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// acceptTimeout is how long an agent has to accept a grant, and how long a postponed node
// waits for its next one.
const acceptTimeout = time.Minute

// reportTimeout is how long the first wave waits for the report of a node that failed before,
// and a slot for the last report of a deleted node.
const reportTimeout = 10 * time.Second

// Decision is the result of Decide. Its maps and lists refer to nodes by name.
type Decision struct {
	// Status must be stored before anything else is done.
	Status v1alpha1.RolloutPolicyStatus
	// Grants are the new values of NodeState spec.grant.
	Grants map[string]v1alpha1.Grant
	// Cordon and Drain map nodes to the grant that requires it.
	Cordon   map[string]int64
	Drain    map[string]int64
	Uncordon []string
	// Reboots are the new values of NodeState spec.confirmedReboot.
	Reboots map[string]int64
	// Protect says which nodes autoscalers must now leave alone (true), or may delete again (false).
	Protect map[string]bool
}

// Acts reports whether there is anything to do besides storing Status.
func (d Decision) Acts() bool {
	return len(d.Grants)+len(d.Cordon)+len(d.Drain)+len(d.Uncordon)+len(d.Reboots)+len(d.Protect) > 0
}

// Decide returns the next step of all rollouts.
func Decide(c Cluster) Decision {
	c.Now = c.Now.Truncate(time.Second) // as the API stores it

	c.Nodes = slices.Clone(c.Nodes)
	slices.SortFunc(c.Nodes, func(a, b *Node) int { return cmp.Compare(a.Name, b.Name) })

	d := decider{
		Cluster: c,
		slotted: map[string]bool{},
		Decision: Decision{
			Grants:  map[string]v1alpha1.Grant{},
			Cordon:  map[string]int64{},
			Drain:   map[string]int64{},
			Reboots: map[string]int64{},
			Protect: map[string]bool{},
		},
	}

	d.initGrantID()
	d.collectTombstones()
	d.collectRevisions()
	slots := d.releaseSlots()

	for _, r := range d.revisions {
		d.detectLateFailures(r)
	}

	for _, slot := range slots {
		d.advance(slot)
	}

	limits := newLimits(c, d.unavailable)
	for _, r := range d.revisions {
		d.assignSlots(r, limits)
		d.record(r)
	}

	d.cleanUp()
	return d.Decision
}

type decider struct {
	Cluster
	Decision
	revisions []*revision     // oldest first
	slotted   map[string]bool // the nodes that hold a slot
}

// initGrantID continues after the highest ID in use, even if the policy was recreated or
// restored. A controller with a stale policy thereby has to write it, and fails.
func (d *decider) initGrantID() {
	last := d.Policy.Status.LastGrantID
	for _, n := range d.Nodes {
		last = max(last, n.CordonedFor)
		if g := n.State.Spec.Grant; g != nil {
			last = max(last, g.ID)
		}
	}

	d.Status.LastGrantID = last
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

// collectRevisions merges the recorded rollouts with the agents' reports.
func (d *decider) collectRevisions() {
	configs := slices.DeleteFunc(slices.Clone(d.Configs), func(nc v1alpha1.NodeConfig) bool {
		return !Enabled(&nc)
	})

	slices.SortFunc(configs, func(a, b v1alpha1.NodeConfig) int { return cmp.Compare(a.Name, b.Name) })

	for _, recorded := range d.Policy.Status.Rollouts {
		d.resume(recorded, configs)
	}

	for i := range configs {
		d.observeReports(&configs[i])
	}
}

// resume continues a recorded rollout if its NodeConfig is among the enabled ones.
func (d *decider) resume(recorded v1alpha1.RolloutProgress, enabled []v1alpha1.NodeConfig) {
	i := slices.IndexFunc(enabled, func(nc v1alpha1.NodeConfig) bool { return nc.UID == recorded.UID })
	if i >= 0 {
		d.revisions = append(d.revisions, &revision{RolloutProgress: *recorded.DeepCopy(), config: &enabled[i]})
		return
	}

	// A spell in Audit mode does not lift a halt.
	stillHasRollout := slices.ContainsFunc(d.Configs, func(nc v1alpha1.NodeConfig) bool {
		return nc.UID == recorded.UID && nc.Spec.Rollout != nil
	})

	halted := recorded.State == v1alpha1.RolloutHalted || recorded.Undo != nil
	if halted && stillHasRollout {
		d.Status.Rollouts = append(d.Status.Rollouts, recorded)
	}
}

// observeReports adds each node to the revision of nc that it reports.
func (d *decider) observeReports(nc *v1alpha1.NodeConfig) {
	selector := Selector(nc)

	for _, r := range d.revisions {
		if r.config == nc {
			r.corrected = d.corrected(r)
		}
	}

	var r *revision // of the previous node, which is usually the same
	for _, n := range d.Nodes {
		report := n.Report(nc)
		leaving := report.Leaving && nc.Spec.Prune
		selected := leaving || selector.Matches(n.Labels)
		involved := selected || n.State.AcceptedGrant(nc.Name).ID != 0

		if report.UpdateRevision == "" || !involved {
			continue
		}

		if id := d.identify(nc, report); r == nil || r.Revision != id {
			r = d.findOrStart(nc, id)
		}

		r.observe(n, report, selected, d.Now)
	}
}

// identify returns the revision whose rollout a report belongs to. Content that only has a new ID
// continues its rollout, with the failures and the waves so far.
func (d *decider) identify(nc *v1alpha1.NodeConfig, report v1alpha1.NodeRollout) string {
	if first := d.revision(nc.Name, report.FirstRevision); first != nil && first.corrected {
		return report.UpdateRevision
	}

	return report.OriginalRevision()
}

// corrected reports whether a node on which r failed has other content now. Templates may give it
// a fix that changes nothing for the other nodes.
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

// findOrStart returns the rollout of a revision, which begins with its first report.
func (d *decider) findOrStart(nc *v1alpha1.NodeConfig, id string) *revision {
	if r := d.revision(nc.Name, id); r != nil {
		return r
	}

	r := &revision{
		config: nc,
		RolloutProgress: v1alpha1.RolloutProgress{
			NodeConfig:   nc.Name,
			UID:          nc.UID,
			Revision:     id,
			StartTime:    metav1.NewTime(d.Now),
			FirstGrantID: d.Status.LastGrantID + 1,
		},
	}

	d.revisions = append(d.revisions, r)

	return r
}

// releaseSlots returns the slots that are still needed. A node that is unhealthy after its
// update needs none, because it counts against the budgets anyway.
func (d *decider) releaseSlots() (kept []v1alpha1.Slot) {
	for _, slot := range d.Policy.Status.Slots {
		n := d.node(slot.Node)
		r := d.revision(slot.Grant.NodeConfig, slot.Grant.Revision)
		age := d.Now.Sub(slot.Since.Time)

		switch {
		case n == nil || n.UID != slot.NodeUID:
			if r != nil && !slot.Draining { // the agent may have accepted, even just before a revocation
				d.resolveDeletion(slot, r)
			}

			continue
		case n.State.Updating():
			if r != nil && age > r.spec().ProgressDeadline() {
				r.fail(n.Name, fmt.Sprintf("the update did not finish within %s", r.spec().ProgressDeadline()), d.Now)
			}
		case n.State.Status.AcceptedGrantID >= slot.Grant.ID:
			if r != nil {
				r.LastProgressTime = new(metav1.NewTime(d.Now))
			}

			continue
		case revoked(n, slot.Grant), slot.Grant.Revoked && slot.Draining: // the latter was never delivered
			continue
		case slot.Grant.Revoked && n.State.Name == "" && age > time.Hour: // no agent recreates the NodeState
			continue
		}

		kept = append(kept, slot)
		d.slotted[n.Name] = true
	}

	return kept
}

// resolveDeletion fails a deleted node unless its update is known not to have begun. Only the
// last version of its NodeState shows that, and garbage collection takes a moment.
func (d *decider) resolveDeletion(slot v1alpha1.Slot, r *revision) {
	slot.NodeDeletedTime = cmp.Or(slot.NodeDeletedTime, new(metav1.NewTime(d.Now)))
	accepted, known := d.DeletedGrants[slot.Grant.ID]
	switch {
	case !known && d.Now.Sub(slot.NodeDeletedTime.Time) < reportTimeout:
		d.Status.Slots = append(d.Status.Slots, slot)
		r.active = append(r.active, "releasing "+slot.Node)
	case !known, accepted:
		r.fail(slot.Node, "the Node was deleted during its update", d.Now)
	}
}

// revoked reports whether the NodeState proves that the agent can no longer accept g.
func revoked(n *Node, g v1alpha1.Grant) bool {
	delivered := n.State.Spec.Grant
	return delivered != nil && delivered.ID == g.ID && delivered.Revoked
}

// detectLateFailures blames a revision for updated nodes that report an error, and for those that
// turn unhealthy unless maintenance explains it or the rollout has long been idle.
func (d *decider) detectLateFailures(r *revision) {
	r.AlreadyNotReady = slices.DeleteFunc(r.AlreadyNotReady, func(name string) bool {
		n := d.node(name)
		return n == nil || n.healthy()
	})

	for _, n := range r.updated {
		if cause := n.Report(r.config).Error; cause != "" {
			r.fail(n.Name, "after its update: "+cause, d.Now)
			continue
		}

		cordonedByOthers := n.Cordoned && n.CordonedFor == 0
		maintained := d.busy(n) || n.Starting || n.Leaving || cordonedByOthers
		excused := maintained || r.idle(d.Now) || slices.Contains(r.AlreadyNotReady, n.Name)

		switch {
		case excused:
		case !n.Ready:
			r.fail(n.Name, "the Node became NotReady after its update", d.Now)
		case n.Pressure != "":
			r.fail(n.Name, "the Node has "+string(n.Pressure)+" after its update", d.Now)
		}
	}
}

// advance takes a slot through cordon, drain and grant, or revokes its grant.
func (d *decider) advance(slot v1alpha1.Slot) {
	n := d.node(slot.Node)
	r := d.revision(slot.Grant.NodeConfig, slot.Grant.Revision)
	accepted := n.State.Status.AcceptedGrantID >= slot.Grant.ID

	if !accepted && !slot.Grant.Revoked {
		slot.Grant.Revoked = !d.stillWanted(slot, n, r)
	}

	activity := "updating " + n.Name
	if slot.Draining {
		activity = "draining " + n.Name
	}

	remaining, attempted := d.Drains[slot.Grant.ID]
	cordonedForOtherGrant := n.CordonedFor != 0 && n.CordonedFor != slot.Grant.ID
	lacksCordon := !n.Cordoned || cordonedForOtherGrant

	switch {
	case slot.Grant.Revoked:
		activity = "releasing " + n.Name
	case slot.Grant.Disruption.Drains() && lacksCordon:
		// The cordon for another grant may be a stale view, or about to be lifted.
		d.Cordon[n.Name] = slot.Grant.ID
	case accepted && rebootRequest(n, slot.Grant) != 0:
		activity = d.confirmReboot(n, slot.Grant)
	case !slot.Draining:
		// It is up to the agent now.
	case attempted && remaining == nil:
		slot.Draining = false
		slot.Since = metav1.NewTime(d.Now)
		activity = "updating " + n.Name
	default:
		d.Drain[n.Name] = slot.Grant.ID
		if attempted {
			activity += " (" + remaining.Error() + ")"
		}
	}

	current := n.State.Spec.Grant
	delivered := current != nil && *current == slot.Grant
	if !slot.Draining && !accepted && n.State.Name != "" && !delivered {
		d.Grants[n.Name] = slot.Grant
	}

	if r != nil {
		r.active = append(r.active, activity)
		if !accepted && !n.healthy() && !slices.Contains(r.AlreadyNotReady, n.Name) {
			r.AlreadyNotReady = append(r.AlreadyNotReady, n.Name)
		}
	}

	d.Status.Slots = append(d.Status.Slots, slot)
	d.slotted[n.Name] = true
}

// rebootRequest returns the request for a reboot under g that awaits its confirmation, or 0.
func rebootRequest(n *Node, g v1alpha1.Grant) int64 {
	request := n.State.Status.Rollouts[g.NodeConfig].RebootRequest
	if g.Disruption != v1alpha1.DisruptionReboot || request == n.State.Spec.ConfirmedReboot {
		return 0
	}

	return request
}

// confirmReboot drains a node once more, because someone may have uncordoned it since its grant. It
// returns the activity of the node.
func (d *decider) confirmReboot(n *Node, g v1alpha1.Grant) string {
	remaining, attempted := d.Drains[g.ID]
	if attempted && remaining == nil {
		d.Reboots[n.Name] = rebootRequest(n, g)
		return "updating " + n.Name
	}

	d.Drain[n.Name] = g.ID

	activity := "draining " + n.Name + " before its reboot"
	if attempted {
		activity += " (" + remaining.Error() + ")"
	}

	return activity
}

// stillWanted reports whether a grant that the agent has not accepted should stand.
func (d *decider) stillWanted(slot v1alpha1.Slot, n *Node, r *revision) bool {
	if r == nil {
		return false
	}

	grant := slot.Grant
	outdated := grant.Rollback != r.reverting() || grant.Disruption != r.spec().Disruption
	waited := d.Now.Sub(slot.Since.Time)

	switch {
	case outdated, n.Leaving, !slices.Contains(r.candidates(), n):
		return false
	case slot.Draining && waited > r.spec().ProgressDeadline():
		cause := cmp.Or(d.Drains[grant.ID], errors.New("see the controller's log"))
		r.postpone(n.Name, "its drain timed out: "+cause.Error(), true, d.Now)
		return false
	case slot.Draining:
		return true
	case grant.Disruption.Drains() && !n.Cordoned:
		return false // pods may have returned
	case waited > acceptTimeout:
		r.postpone(n.Name, "its agent did not respond", false, d.Now)
		return false
	default:
		return true
	}
}

// busy reports whether a node is updating or may begin to. It does not rely on the slots
// alone, which are lost if the policy is deleted.
func (d *decider) busy(n *Node) bool {
	_, granted := n.State.OpenGrant()
	return d.slotted[n.Name] || granted || n.updating()
}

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

// assignSlots gives waiting nodes a slot, as far as the wave and the limits allow.
func (d *decider) assignSlots(r *revision, l limits) {
	for _, n := range r.updating {
		if !d.slotted[n.Name] { // the policy was recreated
			r.active = append(r.active, "updating "+n.Name)
		}
	}

	r.repeats = d.haltedAs(r)
	if r.repeats != nil {
		return
	}

	wave, remaining := r.wave()
	if wave == 1 && !r.halted() && d.Now.Sub(r.ObservedTime.Time) < reportTimeout {
		r.blocked = d.awaitFailedNodes(r)
		if r.blocked != nil {
			return
		}
	}

	for _, n := range r.queue() {
		exempt := r.reverting() || (n.Starting && r.proven)
		waveIsFull := len(r.active) >= remaining
		if waveIsFull && !exempt {
			continue
		}

		if err := d.admit(r, n, l); err != nil {
			r.blocked = cmp.Or(r.blocked, err)
			continue
		}

		d.Status.LastGrantID++
		g := v1alpha1.Grant{
			ID:         d.Status.LastGrantID,
			NodeConfig: r.NodeConfig,
			Revision:   r.Revision,
			Rollback:   r.reverting(),
			Disruption: r.spec().Disruption,
		}

		d.advance(v1alpha1.Slot{
			Node:     n.Name,
			NodeUID:  n.UID,
			Grant:    g,
			Draining: g.Disruption.Drains(),
			Since:    metav1.NewTime(d.Now),
		})
	}
}

// haltedAs returns the halted rollout that r repeats, if any. Nodes that never saw that one take r
// for new content, so the majority decides.
func (d *decider) haltedAs(r *revision) *revision {
	for _, other := range d.revisions {
		repeated := other.config == r.config && slices.Contains(other.repeatIDs, r.Revision)
		if repeated && other.halted() && !r.halted() && other.asRepeat >= r.asNew {
			return other
		}
	}

	return nil
}

// awaitFailedNodes keeps a faster agent from taking the first turn from a node that failed
// before. Otherwise each attempt at a fix would disturb another node.
func (d *decider) awaitFailedNodes(r *revision) error {
	failedEarlier := map[string]bool{}
	for _, other := range d.revisions {
		for _, failure := range other.Failures {
			if other.config == r.config && other != r {
				failedEarlier[failure.Node] = true
			}
		}
	}

	for _, n := range d.Nodes {
		report := n.Report(r.config)
		upToDate := report.Concerns(r.Revision) && report.ObservedGeneration == r.config.Generation
		goesFirst := r.failedBefore(n) || failedEarlier[n.Name]

		if goesFirst && !upToDate {
			return fmt.Errorf("%s failed before and goes first, once its agent has reported", n.Name)
		}
	}

	return nil
}

// admit reserves room in the budgets for a node, or explains why it has to wait.
func (d *decider) admit(r *revision, n *Node, l limits) error {
	i := indexOf(r.Postponed, n.Name)
	needsWindow := r.spec().Disruption.Drains() && !r.reverting() && !n.Starting && n.healthy()

	switch {
	case l.invalid != nil:
		return l.invalid
	case l.closed != nil && needsWindow:
		return l.closed
	case i >= 0 && d.Now.Before(nextAttempt(r.Postponed[i])):
		return errors.New(describePostponed(r.Postponed[i]))
	case n.Leaving:
		return fmt.Errorf("%s is being removed from the cluster", n.Name)
	case d.busy(n), n.State.Updating(), n.CordonedFor != 0: // an uncordon may be in flight
		return fmt.Errorf("%s is busy with another update", n.Name)
	case n.Report(r.config).ObservedGeneration != r.config.Generation:
		return fmt.Errorf("the agent on %s has not reported generation %d", n.Name, r.config.Generation)
	case d.unavailable(n) != "":
		return nil // it already counts
	}

	return l.reserve(n)
}

// awaitReports keeps a rollout open for a selected node whose agent has yet to see the revision.
// If that node fails, the ones before it must still roll back.
func (d *decider) awaitReports(r *revision) error {
	// Nodes that stay never report the revision of those that leave.
	if r.idle(d.Now) || r.Leaving {
		return nil
	}

	selector := Selector(r.config)
	for _, n := range d.Nodes {
		report := n.Report(r.config)
		hasRevision := report.Concerns(r.Revision)

		current := report.ObservedGeneration == r.config.Generation &&
			(hasRevision || report.Phase == v1alpha1.PhaseIdle)
		if !current && selector.Matches(n.Labels) {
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

	r.summarize()

	superseded := !r.reported && slices.ContainsFunc(d.revisions, func(other *revision) bool {
		return other.config == r.config &&
			other.reported &&
			other.ObservedGeneration == r.config.Generation &&
			r.ObservedGeneration <= other.ObservedGeneration
	})

	finished := r.State == v1alpha1.RolloutFinished
	abandoned := superseded && len(r.active) == 0
	succeeded := finished && len(r.Failures) == 0

	if abandoned || succeeded {
		return
	}
	if finished && len(r.updated) > 0 {
		r.FirstGrantID = d.Status.LastGrantID + 1 // a later failure must not roll these back
	}

	d.Status.Rollouts = append(d.Status.Rollouts, r.RolloutProgress)
}

// cleanUp removes the grants and cordons that no slot accounts for, and protects the busy nodes.
func (d *decider) cleanUp() {
	for _, n := range d.Nodes {
		if g, open := n.State.OpenGrant(); open && !d.slotted[n.Name] {
			g.Revoked = true
			d.Grants[n.Name] = g
		}

		if n.CordonedFor != 0 && !d.busy(n) {
			d.Uncordon = append(d.Uncordon, n.Name)
		}

		if busy := d.busy(n); busy != n.Protected {
			d.Protect[n.Name] = busy
		}
	}
}
