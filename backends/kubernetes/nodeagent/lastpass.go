package nodeagent

import (
	"context"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/lastpass"
	"github.com/tlspu/keel/core/report"
)

// recordPass writes a file that tells keel status whether the agent is running, and which inputs it
// cannot read. It does so only with --source=dir. Unchanged content is rewritten every
// lastpass.Renewal, as a heartbeat.
func (a *agent) recordPass(ctx context.Context, state lastpass.AgentState) {
	if a.settings.Source != sourceDir || a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	pass := lastpass.Record{Time: a.env.Now(), Folder: a.settings.ConfigDir}
	if !a.settings.Once {
		pass.Agent = state
	}

	unreadable, invalid := a.backend.source.Errors()

	for _, err := range slices.Concat(unreadable, invalid, []error{a.catalog.sourceErr, a.catalog.facts.err}) {
		if err != nil {
			pass.Unreadable = append(pass.Unreadable, nodeconfig.Truncate(report.OneLine(err), nodeconfig.MaxLogMessage))
		}
	}

	last := a.lastPass

	isSame := pass.Agent == last.Agent && slices.Equal(pass.Unreadable, last.Unreadable)
	if isSame && pass.Time.Sub(last.Time).Abs() < lastpass.Renewal {
		return
	}

	a.lastPass = pass

	if err := lastpass.Save(context.WithoutCancel(ctx), a.runner.host.Tree, pass); err != nil {
		a.env.Log.Error("failed to record the pass; keel status may be out of date", "err", err)
	}
}
