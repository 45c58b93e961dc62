package controller

import (
	"cmp"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/statefile"
)

// claim is the request of a KataConfig or ScheduledMachine (the owner) to deliver the content of a ConfigMap or Secret
// to a Node.
type claim struct {
	owner  ownerRef
	ref    kata.Ref
	source sourceStatus
	// paused means that the claim leaves the Nodes that it owns unchanged, and acquires no new Nodes.
	paused bool
	// exclusive means that the claim may overwrite a reference annotation that has no owner. 5-Spot's own controller
	// writes such references for the same ScheduledMachines.
	exclusive bool
	// rollout is the value for kata.RolloutAnnotation. It is set if each Node needs an update slot to apply new
	// content.
	rollout string
}

// refAnnotation returns the value for the Node annotation that tells the kata agent which ConfigMap
// or Secret to install. If n already has an equivalent JSON value, that value is returned, so that
// two controllers that order the keys differently do not overwrite each other forever.
func (c *claim) refAnnotation(n *nodeInfo) string {
	value := c.ref.String()
	if n.ref != "" && n.ref != value {
		if r, err := kata.ParseRef(n.ref); err == nil && r == c.ref {
			return n.ref
		}
	}

	return value
}

// assignment holds the Node label and annotations through which the controller tells a kata agent
// what to install. An empty field means that the label or annotation is absent.
type assignment struct {
	label   string
	ref     string
	owner   string
	rollout string
}

func (n *nodeInfo) assignment() assignment {
	return assignment{label: n.labels[kata.Label], ref: n.ref, owner: n.owner, rollout: n.rollout}
}

// desiredAssignment returns the label and annotations that tell the kata agent on n which
// containerd drop-in to install. c is the oldest request for a drop-in on that Node, or nil.
//
// scope names the objects that the caller reconciles, such as all KataConfigs. If another object,
// such as a ScheduledMachine, owns the Node, the current values are returned.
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
		// Keep the reference. 5-Spot does not check whether the key exists, and would restore the reference every
		// minute. The agent removes the file in either case.
		return n.assignment()
	case c.source.missing():
		return release(n)
	}

	// The source is unreadable, invalid or not resolved yet, so keep the assignment. Only the rollout annotation is
	// updated: the agent reads the source by itself, and must know about a rollout before it finds new content there.
	kept := n.assignment()
	if current.ownerRef == c.owner && n.ref != "" {
		kept.rollout = cmp.Or(c.rollout, kept.rollout)
	}

	return kept
}

// assign returns the label and annotations that tell the kata agent on n to install the ConfigMap
// or Secret that c requests. It does not take over a Node that is NotReady, or whose containerd
// drop-in another controller or program manages. Such a Node keeps its current content.
func assign(n *nodeInfo, c *claim) assignment {
	// A Node that already receives this owner's content is eligible even while it is NotReady. The last content may
	// have broken the Node, and a fix must still reach it.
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

// release returns the Node label and annotations that make the kata agent remove its containerd
// drop-in. The annotation that names the content is removed first. The label stays, because the
// agent's pod runs only on labelled Nodes. Once the agent has deleted the file and the label, a
// later call removes the owner annotation too.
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
		// The agent's pod is still scheduled, and will remove the file.
	case n.applied == "":
		a.owner = ""
	case n.applied != kata.Absent: // the label was removed too early; bring the agent back
		a.label = kata.Enabled
	}

	return a
}

// conflict describes how another controller or program keeps a KataConfig or ScheduledMachine from delivering its
// containerd drop-in to a Node, for example by overwriting the Node's annotation. It returns "" if nothing does.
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
			", as 5-Spot does on its machines: stop that program, then remove annotation " + kata.OwnerAnnotation
	}

	return ""
}

// deliveryState returns a condition reason and message that say how far n is with installing the
// containerd drop-in that c requests. oldest is the oldest request for that Node, which wins over
// all others. timedOut is true if the Node's agent has made no progress for too long.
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
		return reasonPending, "the agent has not committed the content yet" // the rollout has its own deadlines
	}

	return agentState(n, c.source.hash, timedOut)
}

// agentState returns a condition reason and message that say whether the kata agent on n has
// written the containerd drop-in with the given hash, and restarted the service. If timedOut is
// true, a pending write or restart is reported as failed.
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
	case n.agentDown && n.boot != "":
		// 5-Spot's agent is exempt, because it does not run in Keel's Pods. Unlike Keel's agent, it records no boot ID.
		return reasonPending, agentDownMessage
	}

	return reasonReady, ""
}
