package overview

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/ui"
)

// problems returns the problems of the given nodes and configs. Causes are listed before their effects: first the
// controller, then the nodes, then the configs.
func (f *fleet) problems(members []*member, configs []*config) []ui.Problem {
	var ps ui.Problems

	if !f.controller.Running && !f.controller.Forbidden {
		ps.Add(f.controllerProblem())
	}

	for _, m := range members {
		f.addNodeProblems(&ps, m)
	}

	for _, c := range configs {
		p, hasProblem := f.configProblem(c)
		if hasProblem {
			ps.Add(p)
		}

		for _, m := range members {
			f.addResultProblem(&ps, c, m)

			if !hasProblem {
				f.addPendingProblem(&ps, c, m)
			}
		}
	}

	return ps.List
}

func (f *fleet) controllerProblem() ui.Problem {
	cause := "No controller has renewed the Lease " + controller.LeaseName
	if !f.controller.Renewed.IsZero() {
		cause += " since " + ui.Time(f.controller.Renewed)
	}

	return ui.Problem{
		State: ui.Failed,
		Title: "No controller",
		Cause: cause + ". Rollouts and KataConfigs make no progress, and kubectl shows outdated statuses.",
		Remedies: []ui.Remedy{
			f.remedy("See why", "kubectl", "describe", "deployments,pods", "-n", f.nodeAgents.namespace,
				"-l", controller.NameLabel+"="+controller.LeaseName),
		},
	}
}

func (f *fleet) addNodeProblems(ps *ui.Problems, m *member) {
	add := func(state ui.State, title, cause string) {
		describe := f.remedy("Inspect "+m.Name, "kubectl", "describe", "node", m.Name)
		ps.Merge(ui.Problem{State: state, Title: title, Cause: cause, Remedies: []ui.Remedy{describe}}, m.ref())
	}

	// For a node that is down, report nothing else. Its other conditions and the status of its agent's Pod are
	// outdated.
	if !m.Ready {
		add(ui.Failed, "Node down", cmp.Or(readyMessage(m.object), "The Node is not Ready."))
		return
	}

	for _, c := range m.troubles() {
		add(ui.Failed, string(c.Type), cmp.Or(c.Message, "The Node has this condition."))
	}

	f.addAgentProblem(ps, m, f.nodeAgents, f.needsNodeAgent(m))
	f.addAgentProblem(ps, m, f.kataAgents, f.needsKataAgent(m))

	if m.Starting {
		add(ui.Pending, "New node waits", "The node accepts no pods until it has applied all its NodeConfigs.")
	}
}

func readyMessage(node *corev1.Node) string {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c.Message
		}
	}

	return ""
}

// isTrouble reports whether a Node condition indicates a problem when it is true. It recognizes the conditions of the
// kubelet and of the node problem detector's default rules. An unknown condition may just as well indicate health.
func isTrouble(condition corev1.NodeConditionType) bool {
	switch condition {
	case corev1.NodeNetworkUnavailable, "KernelDeadlock", "ReadonlyFilesystem":
		return true
	}

	return strings.HasSuffix(string(condition), "Pressure") || strings.HasSuffix(string(condition), "Unhealthy")
}

func (f *fleet) addAgentProblem(ps *ui.Problems, m *member, agents agents, needed bool) {
	if agents.status(m.Name, needed).State != ui.Failed {
		return
	}

	p := ui.Problem{
		State: ui.Failed,
		Title: "Agent missing",
		Cause: agents.name + " has no Pod on the node, so nothing checks or changes the node.",
		Remedies: []ui.Remedy{
			f.remedy("Check its selector and events", "kubectl", "describe", "daemonset", agents.name, "-n", agents.namespace),
		},
	}

	if pod := agents.pods[m.Name]; pod != nil {
		p.Title = "Agent not ready"
		p.Cause = "The Pod of " + agents.name + " is " + cmp.Or(pod.Status.Reason, "not ready") + ", so its results may be outdated."
		p.Remedies = []ui.Remedy{
			f.remedy("Inspect it on "+m.Name, "kubectl", "describe", "pod", pod.Name, "-n", pod.Namespace),
			f.agentLog(pod),
		}
	}

	ps.Merge(p, m.ref())
}

func (f *fleet) agentLog(pod *corev1.Pod) ui.Remedy {
	return f.remedy("Read the log of "+pod.Spec.NodeName, "kubectl", "logs", pod.Name, "-n", pod.Namespace)
}

// configProblem returns a problem that affects a config as a whole, such as a halted rollout or a missing source. It
// returns false if there is none.
func (f *fleet) configProblem(c *config) (ui.Problem, bool) {
	p := ui.Problem{State: ui.Pending, Objects: []ui.Ref{c.ref()}}

	isUnderWay := c.progress == nil ||
		c.progress.State == v1alpha1.RolloutProgressing ||
		c.progress.State == v1alpha1.RolloutFinished

	switch {
	case c.progress.Is(v1alpha1.RolloutHalted):
		return f.haltProblem(c), true
	case c.Subject.Spec.Suspend:
		p.Title = "Suspended"
		p.Cause = "No node checks or applies it while spec.suspend is true."
		p.Remedies = []ui.Remedy{f.patch("Resume it", c, `{"spec":{"suspend":false}}`)}
	case c.Deleting:
		p.Title = "Deletion waits"
		p.Cause = c.Ready.Message
		p.Remedies = []ui.Remedy{f.remedy("Inspect it", "kubectl", "describe", c.argument())}
	case !isUnderWay:
		return f.waitProblem(c), true
	case c.BadSource, c.Stalled && c.Counts.Failed == 0:
		p.State = ui.Failed
		p.Title = c.Ready.Reason
		p.Cause = c.Ready.Message
		p.Remedies = []ui.Remedy{f.remedy("Inspect it", "kubectl", "describe", c.argument())}
	case c.progress.Is(v1alpha1.RolloutProgressing):
		return f.waitProblem(c), true
	default:
		return p, false
	}

	return p, true
}

func (f *fleet) patch(purpose string, c *config, patch string) ui.Remedy {
	return f.remedy(purpose, "kubectl", "patch", c.argument(), "--type=merge", "-p", patch)
}

func (f *fleet) haltProblem(c *config) ui.Problem {
	p := ui.Problem{State: ui.Failed, Title: "Rollout halted", Objects: []ui.Ref{c.ref()}, Cause: c.progress.Message}

	for _, failure := range c.progress.Failures {
		p.Objects = append(p.Objects, ui.Ref{Kind: nodeKind, Name: failure.Node})
	}

	// Suggest an undo if the rollout has changed a node, or if a new node is waiting. Without an undo, the changed
	// nodes keep the revision, and the new nodes keep their startup taint.
	needsUndo := slices.ContainsFunc(f.members, func(m *member) bool {
		report := m.Report(c.Subject)
		isChanged := report.Phase == v1alpha1.PhaseUpdated && report.SlotID != 0

		return c.selects(m) && (isChanged || m.Starting)
	})
	if needsUndo && c.progress.Undo == nil {
		p.Remedies = append(p.Remedies, f.remedy("Return to the last good revision", "keel", "rollout", "undo", c.argument()))
	}

	correct := f.remedy("Correct it", "kubectl", "edit", c.argument())
	if c.kind == v1alpha1.KataConfigKind {
		correct = f.remedy("Find its source, and correct that", "kubectl", "describe", c.argument())
	}

	retry := f.remedy("Retry, if the node was at fault", "keel", "rollout", "retry", c.argument())
	p.Remedies = append(p.Remedies, correct, retry)

	return p
}

// waitProblem describes a rollout that is progressing, stalled, paused or blocked.
func (f *fleet) waitProblem(c *config) ui.Problem {
	p := ui.Problem{
		State:   ui.Pending,
		Title:   "Rollout " + strings.ToLower(string(c.progress.State)),
		Objects: []ui.Ref{c.ref()},
		Cause:   c.progress.Message,
	}

	switch c.progress.State {
	case v1alpha1.RolloutProgressing:
		p.Remedies = []ui.Remedy{f.remedy("Follow it", "keel", "rollout", "status", c.argument())}
	case v1alpha1.RolloutStalled:
		p.State = ui.Failed
		p.Remedies = []ui.Remedy{f.remedy("Find what blocks the drain", "kubectl", "get", "poddisruptionbudgets", "-A")}
	case v1alpha1.RolloutPaused:
		p.Remedies = []ui.Remedy{f.remedy("Resume it", "keel", "rollout", "resume", c.argument())}
	default:
		p.Remedies = []ui.Remedy{f.showPolicy()}
	}

	return p
}

func (f *fleet) showPolicy() ui.Remedy {
	return f.remedy("See the budgets and windows", "kubectl", "get", "rolloutpolicy", v1alpha1.RolloutPolicyName, "-o", "yaml")
}

// addResultProblem adds a problem if a node reports that a config has failed or needs a reboot. It adds nothing if
// configProblem already shows the same failure.
func (f *fleet) addResultProblem(ps *ui.Problems, c *config, m *member) {
	result := c.Nodes[m.Name]

	needsOperator := result.Reason == v1alpha1.ReasonFailed || result.Reason == v1alpha1.ReasonRebootRequired
	if !needsOperator || c.haltedBy(m) || result.Message == c.Ready.Message {
		return
	}

	p := ui.Problem{State: ui.Failed, Title: c.kind + " failed", Objects: []ui.Ref{c.ref()}, Cause: result.Message}
	remedy := f.remedy("Read its events", "kubectl", "describe", c.argument())

	switch pod := c.agents.pods[m.Name]; {
	case result.Reason == v1alpha1.ReasonRebootRequired:
		p.State = ui.Warning
		p.Title = "Reboot required"
		remedy = f.remedy("Drain "+m.Name+", then reboot and uncordon it", "kubectl", "drain", m.Name, "--ignore-daemonsets")
	case result.Reported == v1alpha1.ReasonDrifted:
		p.Title = "Drift"
		// Without a rollout, all nodes would change at once. The patch keeps the settings of an existing one.
		remedy = f.patch("Let Keel correct it on all nodes, in waves", c, `{"spec":{"mode":"Enforce","rollout":{}}}`)
	case result.Reported == v1alpha1.ReasonInvalid, result.Reported == v1alpha1.ReasonConflict:
		remedy = f.remedy("Correct it", "kubectl", "edit", c.argument())
	case pod != nil:
		remedy = f.agentLog(pod)
	}

	p.Remedies = []ui.Remedy{remedy}
	ps.Merge(p, m.ref())
}

// addPendingProblem adds a problem for a node on which a config is pending for no known reason. That state usually ends
// within seconds, but it lasts if the agent is stuck or lacks the permission to write its results.
func (f *fleet) addPendingProblem(ps *ui.Problems, c *config, m *member) {
	result := c.Nodes[m.Name]

	isPending := resultState(result) == ui.Pending && result.Reason != v1alpha1.ReasonRebootRequired
	if !isPending || !m.Ready || c.agents.down(m.Name) {
		return
	}

	remedy := f.remedy("Read its events", "kubectl", "describe", c.argument())
	if pod := c.agents.pods[m.Name]; pod != nil {
		remedy = f.agentLog(pod)
	}

	ps.Merge(ui.Problem{
		State:    ui.Pending,
		Title:    "Not applied",
		Objects:  []ui.Ref{c.ref()},
		Cause:    result.Message,
		Remedies: []ui.Remedy{remedy},
	}, m.ref())
}

// haltedBy reports whether the message of c's halted rollout already covers the node m, so that the
// node needs no problem of its own. That is so if m was the first node to fail, or has rolled back
// on the controller's request.
func (c *config) haltedBy(m *member) bool {
	if !c.progress.Is(v1alpha1.RolloutHalted) {
		return false
	}

	isFirstFailure := len(c.progress.Failures) > 0 && c.progress.Failures[0].Node == m.Name
	isUndone := m.State.AcceptedSlot(c.Subject.Name).Rollback && m.Report(c.Subject).Phase == v1alpha1.PhaseRolledBack

	return isFirstFailure || isUndone
}

// pruningProblems returns a problem for each deleted NodeConfig whose pruning is unfinished or has failed. A deleted
// NodeConfig has no page of its own on which to show this.
func (f *fleet) pruningProblems() (problems []ui.Problem) {
	for _, deleted := range f.policy.Status.Prunable {
		progress := rollout.Progress(&f.policy, v1alpha1.Tombstone(deleted.Name, deleted.UID, deleted.Rollout))
		if progress == nil {
			continue
		}

		p := ui.Problem{
			State:    ui.Pending,
			Title:    "Pruning " + strings.ToLower(string(progress.State)),
			Cause:    "The deleted NodeConfig " + deleted.Name + " is still on some nodes: " + progress.Message,
			Remedies: []ui.Remedy{f.showPolicy()},
		}

		switch progress.State {
		case v1alpha1.RolloutStalled:
			p.State = ui.Failed
		case v1alpha1.RolloutHalted, v1alpha1.RolloutFinished:
			// A finished rollout is only recorded if some nodes have failed.
			p.State = ui.Failed
			p.Cause += ". Create the NodeConfig again, correct it, and delete it once more."
		}

		if progress.State == v1alpha1.RolloutFinished {
			p.Title = "Pruning failed"
		}

		problems = append(problems, p)
	}

	return problems
}

// permissionProblems returns a warning for each resource that the user may not read, so that missing information is not
// mistaken for a healthy cluster.
func (f *fleet) permissionProblems() (problems []ui.Problem) {
	add := func(title, cause string, request ...string) {
		check := slices.Concat([]string{"kubectl", "auth", "can-i"}, request)

		problems = append(problems, ui.Problem{
			State:    ui.Warning,
			Title:    title,
			Cause:    cause + " Ask for the permission, and run this command again.",
			Remedies: []ui.Remedy{f.remedy("Check it", check...)},
		})
	}

	if f.permissions.pods == forbidden {
		add("Agents unknown", "You may not list and watch Pods, so the results may be outdated.", "watch", "pods", "-A")
	}

	if f.permissions.kataConfigs == forbidden {
		add("KataConfigs unknown", "You may not list and watch KataConfigs.", "watch", "kataconfigs", "-A")
	}

	if f.controller.Forbidden {
		add("Controller unknown", "You may not get the controller's Lease.",
			"get", "lease/"+controller.LeaseName, "-n", f.nodeAgents.namespace)
	}

	return problems
}
