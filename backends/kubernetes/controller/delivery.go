package controller

import (
	"cmp"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/statefile"
)

// claim is an owner's request to deliver a source to a Node.
type claim struct {
	owner  ownerRef
	ref    kata.Ref
	source sourceStatus
	// paused claims keep their Nodes unchanged and acquire no new ones.
	paused bool
	// exclusive claims overwrite a reference that has no owner. 5-Spot's own controller
	// writes such references for the same ScheduledMachines.
	exclusive bool
	// rollout is the value of kata.RolloutAnnotation, if new content needs a slot for each Node.
	rollout string
}

// refAnnotation returns the reference annotation for a Node. An equivalent value is kept
// verbatim, or two controllers that order keys differently would overwrite each other forever.
func (c *claim) refAnnotation(n *nodeInfo) string {
	value := c.ref.String()
	if n.ref != "" && n.ref != value {
		if r, err := kata.ParseRef(n.ref); err == nil && r == c.ref {
			return n.ref
		}
	}

	return value
}

// assignment is the label and the annotations that the controller manages on a Node.
// Empty values are absent.
type assignment struct {
	label   string
	ref     string
	owner   string
	rollout string
}

func (n *nodeInfo) assignment() assignment {
	return assignment{label: n.labels[kata.Label], ref: n.ref, owner: n.owner, rollout: n.rollout}
}

// desiredAssignment returns the assignment that a Node should have. c is the oldest claim on
// the Node, or nil. Nodes owned from outside scope are never changed.
func desiredAssignment(n *nodeInfo, c *claim, scope ownerScope) assignment {
	current := n.ownership()
	switch {
	case n.owner != "" && current.ownerScope != scope:
		return n.assignment()
	case c == nil, c.paused && c.owner != current.ownerRef:
		return release(n)
	case c.paused:
		return n.assignment()
	case c.source.available():
		return assign(n, c)
	case c.exclusive && c.source.reason == reasonKeyNotFound && n.ref == c.refAnnotation(n):
		// 5-Spot does not check keys and would restore the reference every minute. The agent
		// removes the file either way.
		return n.assignment()
	case c.source.missing():
		return release(n)
	}

	// The source is unreadable, invalid or not resolved yet. The agent reads it by itself, and must
	// know of a rollout before it finds new content there.
	kept := n.assignment()
	if current.ownerRef == c.owner && n.ref != "" {
		kept.rollout = cmp.Or(c.rollout, kept.rollout)
	}

	return kept
}

func assign(n *nodeInfo, c *claim) assignment {
	// A fix must reach the Node that the last content took down.
	delivering := n.ownership().ownerRef == c.owner && n.ref != ""
	eligible := n.ready || delivering

	if !eligible || conflict(n, c) != "" {
		kept := n.assignment()
		if delivering {
			kept.rollout = c.rollout
		}

		return kept
	}

	current := n.ownership()
	next := ownership{ownerRef: c.owner}
	ref := c.refAnnotation(n)
	digest := refDigest(c.ref.String())
	overwrites := !current.Released && n.ref != ref && !c.exclusive
	restored := overwrites || current.Restored == digest

	if current.ownerRef == c.owner && restored {
		next.Restored = digest
	}

	return assignment{label: kata.Enabled, ref: ref, owner: next.encode(), rollout: c.rollout}
}

// release removes the reference but keeps the label, because the label keeps the agent's pod
// running. The agent removes it after teardown, and then the owner annotation is dropped.
func release(n *nodeInfo) assignment {
	a := n.assignment()
	current := n.ownership()
	a.rollout = ""

	replacedSinceRestore := n.ref != "" && current.Restored != "" && current.Restored != refDigest(n.ref)
	if n.owner == "" || replacedSinceRestore {
		a.owner = "" // any reference belongs to another program
		return a
	}

	a.ref = ""
	a.owner = ownership{ownerRef: current.ownerRef, Released: true}.encode()

	switch {
	case a.label != "":
		// The agent is still there, and tears the file down.
	case n.applied == "":
		a.owner = ""
	case n.applied != kata.Absent: // the label was removed too early; bring the agent back
		a.label = kata.Enabled
	}

	return a
}

// conflict describes why another controller or program prevents a claim, or returns "".
func conflict(n *nodeInfo, c *claim) string {
	current, err := n.decodeOwnership()

	switch {
	case statefile.IsNewer(err):
		return err.Error()
	case n.owner != "" && current.Kind == "":
		return "annotation " + kata.OwnerAnnotation + " is malformed: remove it"
	case n.owner != "" && current.ownerScope != c.owner.ownerScope:
		return "owned by " + current.String()
	case c.exclusive, n.ref == c.refAnnotation(n):
		return ""
	case n.owner == "" && n.ref != "":
		return "another program has set annotation " + kata.RefAnnotation + ": remove it in that program or on the Node"
	case current.ownerRef == c.owner && current.Restored == refDigest(c.ref.String()):
		// Restoring it again would cost two more restarts each time.
		return "another program keeps changing annotation " + kata.RefAnnotation +
			", as 5-Spot does on its machines: stop it, then remove annotation " + kata.OwnerAnnotation
	}

	return ""
}

// deliveryState reports how far a claim has progressed on a Node. oldest is the oldest claim
// on that Node, and timedOut is set if the agent has made no progress within its timeout.
func deliveryState(n *nodeInfo, c, oldest *claim, timedOut bool) (reason, message string) {
	if oldest.owner != c.owner {
		return reasonConflict, "owned by " + oldest.owner.String() + ", which is older"
	}

	if message := conflict(n, c); message != "" {
		return reasonConflict, message
	}

	failure, err := kata.ParseFailure(n.failure)
	if err == nil && failure.Hash == c.source.hash && failure.Unit == c.ref.RestartService {
		return failure.Reason, failure.Message
	}

	assigned := n.labels[kata.Label] == kata.Enabled && n.ref == c.refAnnotation(n) && n.ownership().ownerRef == c.owner

	switch {
	case c.source.reason == reasonInvalidContent:
		return reasonInvalidContent, c.source.message
	case !n.ready && n.applied != "" && timedOut:
		return reasonNodeDown, "timed out waiting for the Node to become Ready: " +
			"containerd may not start with the delivered content"
	case !n.ready:
		return reasonPending, "the Node is not Ready"
	case !assigned:
		return reasonPending, "the Node is not labelled yet"
	case !c.source.available():
		return reasonPending, "the source is unavailable"
	case c.rollout != "" && n.applied != c.source.hash:
		return reasonPending, "it has not committed the content yet" // the rollout has its own deadlines
	}

	return agentState(n, c.source.hash, timedOut)
}

// agentState reports how far the agent has got with the content that has the given hash.
func agentState(n *nodeInfo, hash string, timedOut bool) (reason, message string) {
	switch {
	case n.applied != hash && timedOut:
		return reasonWriteFailed, "timed out waiting for the agent to write the content: see the Node's Events"
	case n.applied != hash:
		return reasonPending, "the agent has not written the content yet"
	case n.restarted == "": // 5-Spot's agent does not record restarts
		return reasonReady, ""
	}

	restart, err := kata.ParseRestarted(n.restarted)
	switch {
	case err != nil:
		return reasonPending, err.Error()
	case restart.State == kata.Pending && timedOut:
		return reasonRestartFailed, "timed out waiting for " + restart.Unit + " to restart: see the Node's Events"
	case restart.State == kata.Pending:
		return reasonPending, "the restart of " + restart.Unit + " is pending"
	case n.boot != "" && n.boot != n.bootID:
		return reasonPending, "the agent has not checked the file since the Node booted"
	case n.agentDown && n.boot != "": // 5-Spot's agent records no boot, and has other Pods
		return reasonPending, agentDownMessage
	}

	return reasonReady, ""
}
