package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A verdict is the result of the server's check of one document, before the document is stored.
type verdict struct {
	refusal      error
	comparison   jailapi.Comparison
	imageVolumes []string
	unchanged    bool
	rejected     bool // see jailapi.Verdict
	keepsRunning bool // see jailapi.Verdict
	warning      string
}

// verdicts maps the ID of each object to its verdict.
type verdicts map[string]verdict

func (all verdicts) anyRefused() bool {
	for _, v := range all {
		if v.refusal != nil {
			return true
		}
	}

	return false
}

func (all verdicts) warn(env plugin.Env) {
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if warning := all[id].warning; warning != "" {
			Warn(env, warning)
		}
	}
}

// warnOfDowntime prints the server's warnings about a single Service document. A single document is otherwise stored
// without a separate check, so the user would not see them.
func (d *deployment) warnOfDowntime(ctx context.Context) {
	for _, o := range d.plan.Store {
		if o.Kind == apijail.ServiceKind {
			d.check(ctx).warn(d.env)
		}
	}
}

func (d *deployment) allRefused(err error) verdicts {
	all := verdicts{}
	for _, o := range d.plan.Store {
		all[o.ID()] = verdict{refusal: err}
	}

	return all
}

func (d *deployment) set() *jailapi.Set {
	set := &jailapi.Set{
		Leaving:  d.plan.Remove.IDs(),
		Recreate: d.recreate,
		Start:    d.isCompose,
		Compare:  d.results.DryRun,

		Retry:      d.retry,
		NoSnapshot: d.noSnapshot,
		Unattended: d.unattended,
	}

	for _, o := range d.plan.Store {
		switch doc := o.Document.(type) {
		case *apijail.Secret:
			set.Secrets = append(set.Secrets, doc)
		case *apijail.Jail:
			set.Jails = append(set.Jails, doc)
		case *apijail.Service:
			set.Services = append(set.Services, doc)
		case *apijail.Ingress:
			set.Ingress = o.ID()
		}
	}

	return set
}

// mayNeedImages reports whether a pull may have anything to do. It has not if all jails of one host run their images.
func (d *deployment) mayNeedImages() bool {
	lacksImage := func(o application.Object) bool {
		if o.Kind != apijail.Kind {
			return o.Kind != apijail.SecretKind
		}

		old, exists := d.plan.Existing(o)

		return !exists || !o.IsDeclared() || !old.Jails[0].Running || old.Jails[0].LastError != "" || old.Jails[0].Record.Spec == nil ||
			old.Jails[0].Record.Spec.Spec.Image != o.Spec.Image
	}

	return d.application == "" || len(d.recreate) > 0 || slices.ContainsFunc(d.plan.Store, lacksImage)
}

// pull downloads the images of a set of documents, on the host or on the nodes that would run the workloads. If that
// fails, it returns the reason for each affected document. It returns nil on success.
func (d *deployment) pull(ctx context.Context, set *jailapi.Set) verdicts {
	res, err := d.server.Send(ctx, jailapi.PullSet, "", "", set)
	if err != nil {
		return d.allRefused(err)
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	for lines := json.NewDecoder(res.Body); ; {
		var progress jailapi.Progress
		if err := lines.Decode(&progress); err != nil {
			return d.allRefused(d.server.Unreachable(ctx, err))
		}

		d.hasPulled = d.hasPulled || progress.Complete > 0

		switch {
		case progress.Exposure != "" && d.guardsPorts:
			return verdicts{progress.For: {refusal: exposureError(progress.Exposure)}}
		case progress.Error != "" && progress.For == "":
			return d.allRefused(client.Refusal(progress.Reason, progress.Error))
		case progress.Error != "":
			return verdicts{progress.For: {refusal: client.Refusal(progress.Reason, progress.Error)}}
		case progress.Done && d.isCompose:
			d.recreate = nil // the pull has just updated the tags, and the workloads follow them

			return nil
		case progress.Done:
			return nil
		case progress.Total > 0 && !d.quietPull:
			_, _ = fmt.Fprintf(d.env.Err, "Pulling the image of %s: %s\n", progress.For, progress)
		}
	}
}

// check asks the server for a dry run of the deployment. It returns for each document whether the
// server would accept it, and what would change.
func (d *deployment) check(ctx context.Context) verdicts {
	answers, err := client.Fetch[[]jailapi.Verdict](ctx, d.server, jailapi.CheckSet, "", d.set())
	if err != nil {
		return d.allRefused(err)
	}

	all := d.allRefused(errors.New("the server did not check this document: run the same version of keel as the server"))

	for _, answer := range answers {
		v := verdict{comparison: answer.Comparison, imageVolumes: answer.ImageVolumes, unchanged: answer.Unchanged}
		v.warning = answer.Warning
		v.rejected = answer.Rejected
		v.keepsRunning = answer.KeepsRunning

		if answer.Refusal != "" {
			v.refusal = client.Refusal(answer.Reason, answer.Refusal)
		} else if answer.Exposure != "" && d.guardsPorts {
			v.refusal = exposureError(answer.Exposure)
		}

		if _, wasAsked := all[answer.ID]; wasAsked {
			all[answer.ID] = v
		}
	}

	for _, o := range d.plan.Store {
		switch {
		case !o.IsDeclared():
			all[o.ID()] = verdict{unchanged: true}
		case o.Kind == apijail.SecretKind:
			all[o.ID()] = checkDocument(ctx, d.forSecret(ctx, o), jailapi.DiffSecret, o)
		case o.Kind == apijail.IngressKind:
			all[o.ID()] = d.checkIngress(ctx, o)
		case o.Kind == apijail.ServiceKind && d.server.Context == "":
			all[o.ID()] = verdict{refusal: client.ErrNoContext}
		}
	}

	if d.isCompose {
		d.declareImageVolumes(all)
	}

	return all
}

// declareImageVolumes adds the volumes that an image declares to the document of each workload in a cluster. On a
// single host, the agent adds them itself.
func (d *deployment) declareImageVolumes(all verdicts) {
	for _, o := range d.plan.Store.Where(application.Object.IsWorkload) {
		if !o.IsDeclared() || o.IsOneOff() {
			continue
		}

		o.DeclareImageVolumes(all[o.ID()].imageVolumes)

		if service, ok := o.Document.(*apijail.Service); ok && len(service.Validate()) > 0 {
			all[o.ID()] = verdict{refusal: report.Invalid(service.Validate().Err())}
		}
	}
}

func checkDocument(ctx context.Context, c *client.Client, endpoint string, o application.Object) verdict {
	comparison, err := client.Fetch[jailapi.Comparison](ctx, c, endpoint, o.Name, o.Document)
	if comparison.Conflict != "" {
		err = client.Refusal(jailapi.Conflict, comparison.Conflict)
	}

	return verdict{refusal: err, comparison: comparison}
}

// preview prints what the deployment would do, and returns the differences between the deployed objects and their
// documents.
func (d *deployment) preview(ctx context.Context) (differences drift.Report) {
	verdicts := d.check(ctx)
	if d.amend != nil {
		d.amend(verdicts)
	}

	verdicts.warn(d.env)

	if d.isCompose {
		d.noteNewAccess(verdicts)
	}

	finished := d.recheckFinished(ctx, verdicts)

	would := func(text string, all application.Objects) {
		for _, o := range slices.Concat(all.StopWaves()...) {
			d.results.Add(drift.Result{Target: o.ID(), Steps: client.Outcomes([]jailapi.Step{{Text: text}})})
		}
	}

	would("delete it; no volume is deleted", d.plan.Remove)
	would("stop it first, because another service takes over its data or its port", d.plan.Stop)

	for _, o := range d.plan.Store {
		v := verdicts[o.ID()]
		if v.refusal == nil && v.comparison.Failure != "" {
			v.refusal = errors.New(v.comparison.Failure)
		}

		if slices.Contains(d.newRoots, o.ID()) {
			v.comparison.Steps = append(v.comparison.Steps, jailapi.Step{Text: "replace its root"})
		}

		// List the differing fields only for an existing object, because every field of a new object differs.
		var fields drift.Report
		if _, exists := d.plan.Existing(o); exists && d.isCompose {
			fields = drift.Compare(client.FromFields(v.comparison.Declared), client.FromFields(v.comparison.Observed))
			differences = append(differences, fields...)
		}

		result := drift.Result{Target: o.ID(), Steps: client.Outcomes(v.comparison.Steps), Err: d.explain(o, v.refusal)}

		text := describeDifferences(fields)
		if finished.Has(o) {
			text += "  it has finished, and keel compose up runs it again\n"
		}

		d.results.AddText(result, text)
	}

	return differences
}

// recheckFinished keeps a dry run from showing a completed job, such as a migration, as changed
// merely because keel compose up would run it again. It compares these jobs again without the
// restart, updates their results in all, and returns the jobs.
func (d *deployment) recheckFinished(ctx context.Context, all verdicts) application.Objects {
	finished := d.plan.Store.OfKind(apijail.Kind).Where(func(o application.Object) bool {
		old, exists := d.plan.Existing(o)

		return d.isCompose && exists && old.Jails[0].HasSucceeded() && all[o.ID()].refusal == nil
	})
	if len(finished) == 0 {
		return nil
	}

	withoutStart := *d
	withoutStart.isCompose = false
	atRest := withoutStart.check(ctx)

	for _, id := range finished.IDs() {
		all[id] = atRest[id]
	}

	return finished
}

func describeDifferences(fields drift.Report) string {
	var text strings.Builder

	line := func(format string, args ...any) {
		text.WriteString("  " + document.Printable(fmt.Sprintf(format, args...)) + "\n")
	}

	for _, f := range fields {
		switch f.Verdict {
		case drift.Drift:
			line("%s: %s -> %s", f.Path, drift.Text(f.Observed), drift.Text(f.Declared))
		case drift.Unreadable:
			line("%s is unknown: %s", f.Path, f.Reason)
		}
	}

	return text.String()
}
