package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

func composeRollbackCommand() plugin.Command {
	return composeCommand(plugin.Command{
		Name:    "rollback",
		Summary: "return the application to its previous release",
		Long: `Undo the last keel compose up that changed the application. The services and
Ingresses that it changed return to their previous versions, with the previous
images and passwords.

The agent has stored the previous versions, so a rollback needs no registry. If
you name the application with -p, it needs no Compose file either.

A rollback does not run jobs again, and does not restore data. A service with a
writable volume keeps its new version, because that version may have changed the
data. This command only works on a single host.`,
		Example: `  # In a directory with a compose.yaml that is deployed, undo the last update
  keel compose rollback

  # From any directory, undo the last update of the application named shop
  keel compose -p shop rollback`,
	}, rollbackSettings{ProjectSettings: projectSettings()}, (*rollbackSettings).run)
}

type rollbackSettings struct {
	ProjectSettings
	RestoreAccess bool `flag:"restore-access" usage:"also restore the previous access rules of the Ingresses, even if they admit more visitors"`
}

func (s *rollbackSettings) run(ctx context.Context, env plugin.Env) error {
	switch {
	case len(env.Args) > 0:
		return usage("a release is rolled back as a whole: run the command without service names")
	case s.Context != "":
		return usage("a cluster rolls back one service at a time: run keel rollout undo service/NAME")
	}

	p, err := s.find(ctx, env, nil)
	if err != nil {
		return err
	}

	unlock, err := p.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	if _, err := p.call(ctx, jailapi.RollBackRelease, p.name, jailapi.Rollback{RestoreAccess: s.RestoreAccess}); err != nil {
		return err
	}

	release, err := p.awaitRollback(ctx, p.env, p.name)
	if err != nil {
		return err
	}

	p.results.Add(drift.Result{
		Target:  applicationID(p.name),
		Changed: true,
		Steps:   rollbackSteps(release),
		Err:     rollbackProblems(release),
	})

	warnOfStatefulJails(p.env, release)
	noteKeptAccess(p.env, release)

	return p.outcome(ctx)
}

func applicationID(name string) string { return "application/" + name }

// awaitRollback waits until the latest deployment (release) of a Compose application has been rolled back, and returns
// that release. It keeps waiting while the agent restarts.
func (c *Client) awaitRollback(ctx context.Context, env plugin.Env, name string) (release jailapi.Release, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	progress := waitPrinter{out: env.Err, target: applicationID(name)}

	err = wait.Poll{Interval: pollInterval}.Until(ctx, func() (bool, error) {
		release, err = fetch[jailapi.Release](ctx, c, jailapi.GetRelease, name, nil)
		if isUnreachable(err) {
			return false, nil
		}

		if release.State == jailapi.ReleaseRollingBack {
			progress.print("returning to the previous release")
		}

		return release.State == jailapi.ReleaseRolledBack, err
	})
	if err != nil {
		return release, fmt.Errorf("the rollback has not finished (%w), and the agent continues it in the "+
			"background: see keel compose ps", err)
	}

	return release, nil
}

func rollbackSteps(release jailapi.Release) []drift.Outcome {
	var steps []jailapi.Step

	for _, name := range release.Restored {
		steps = append(steps, jailapi.Step{Text: "run the previous version of " + name, Result: report.Changed})
	}

	for _, name := range release.Stopped {
		steps = append(steps, jailapi.Step{Text: "stop " + name + ", which the release has added", Result: report.Changed})
	}

	return outcomes(steps)
}

func rollbackProblems(release jailapi.Release) error {
	if len(release.Problems) == 0 {
		return nil
	}

	return errors.New("the rollback is incomplete: " + strings.Join(release.Problems, "; "))
}

func warnOfStatefulJails(env plugin.Env, release jailapi.Release) {
	for _, name := range release.Stateful {
		warn(env, id(name)+" was not rolled back, because its new version may have changed the data in its volumes")
	}
}

func noteKeptAccess(env plugin.Env, release jailapi.Release) {
	for _, name := range release.KeptAccess {
		_, _ = fmt.Fprintf(env.Err, "Note: ingress/%s keeps the stricter access rules of release %d. To restore the "+
			"previous rules too, run keel compose rollback --restore-access.\n", name, release.Number)
	}
}

// An openRelease is the release whose documents this command is storing. A release is one change of a Compose
// application on a single host, which the agent can roll back as a whole. The zero value stands for a deployment that
// is not a release, such as a deployment to a cluster. The methods of the zero value do nothing.
type openRelease struct {
	jailapi.Release

	connection io.Closer // the agent rolls an incomplete release back once this is closed
	failure    string    // describes the first guarded jail that has failed
	culprit    string    // the name of that jail
	isComplete bool
}

// beginRelease asks the agent to record the versions that the deployment is about to replace. It does nothing unless
// the deployment changes a Compose application on a single host.
func (d *deployment) beginRelease(ctx context.Context) error {
	name := d.application
	if name == "" {
		return nil
	}

	set := d.set()

	for _, o := range d.plan.Store {
		if doc, isIngress := o.Document.(*apijail.Ingress); isIngress {
			set.Ingresses = append(set.Ingresses, doc)
		}
	}

	isUnchanged := func(doc *apijail.Jail) bool { return d.verdicts[id(doc.Metadata.Name)].unchanged }
	changesNoJail := len(slices.DeleteFunc(slices.Clone(set.Jails), isUnchanged)) == 0

	// An unattended update always asks the agent, so that a refusal does not wait for the night with a new image.
	if changesNoJail && len(set.Ingresses)+len(set.Leaving) == 0 && !d.unattended {
		return nil
	}

	endpoint := jailapi.BeginRelease
	if d.unattended {
		endpoint = jailapi.BeginUnattendedRelease
	}

	res, err := d.server.send(context.WithoutCancel(ctx), endpoint, name, fmt.Sprint("?retry=", d.retry), set)
	if err != nil {
		return err
	}

	d.release = openRelease{connection: res.Body}

	if err := json.NewDecoder(res.Body).Decode(&d.release.Release); err != nil {
		return d.server.unreachable(ctx, err)
	}

	if d.release.Number > 0 {
		d.server.release = fmt.Sprintf("%s/%d", name, d.release.Number)
	}

	if snapshot := d.release.Snapshot; snapshot != "" {
		_, _ = fmt.Fprintf(d.env.Out, "created snapshot %s of %s\n", snapshot, strings.Join(d.release.Volumes, ", "))
	}

	return nil
}

// noteStatefulServices tells the user in advance which services an automatic rollback would leave on their new
// versions.
func (d *deployment) noteStatefulServices() {
	var named []string

	for _, o := range d.plan.Store.OfKind(apijail.Kind) {
		isExposed := slices.Contains(d.release.Stateful, o.Name) && slices.Contains(d.release.Guarded, o.Name)
		if !isExposed || o.Spec.UpdateTrial != nil || slices.Contains(named, o.Component()) {
			continue
		}

		named = append(named, o.Component())

		_, _ = fmt.Fprintf(d.env.Err, "Note: services.%s cannot be rolled back, because it has a writable volume. "+
			"To roll back its data too, add x-keel.updateTrial. If both versions can use the same data, as with uploads, "+
			"set deploy.update_config.order to start-first.\n", o.Component())
	}
}

// noteResult records err as the reason to roll the deployment back, if o is one of the jails whose
// failure triggers a rollback (r.Guarded). Only the first failure is kept.
func (r *openRelease) noteResult(o application.Object, err error) {
	if err != nil && r.failure == "" && o.Kind == apijail.Kind && slices.Contains(r.Guarded, o.Name) {
		const maxLength = 500

		r.culprit = o.Name
		r.failure = document.Cut(o.Name+" has failed: "+report.OneLine(err), maxLength)
	}
}

// completeRelease tells the agent that all documents of this deployment have been stored.
func (d *deployment) completeRelease(ctx context.Context) error {
	if d.release.Number == 0 {
		return nil
	}

	_, err := d.server.call(ctx, jailapi.CompleteRelease, d.application, nil)
	d.release.isComplete = err == nil

	return err
}

// endRelease tells the agent that the deployment is over. The agent rolls back a deployment that has failed or is
// incomplete. In that case, endRelease waits for the rollback, and reports it.
func (d *deployment) endRelease(ctx context.Context) {
	release := &d.release
	d.server.release = ""

	if release.connection == nil {
		return
	}

	var err error
	if release.failure != "" && ctx.Err() == nil {
		rollback := jailapi.Rollback{Failure: release.failure, Culprit: release.culprit}
		_, err = d.server.call(ctx, jailapi.RollBackRelease, d.application, rollback)
	}

	_ = release.connection.Close() // nothing was written

	if err == nil {
		err = d.reportRollback(ctx)
	}

	if err != nil {
		d.results.Add(drift.Result{Target: applicationID(d.application), Err: err})
	}
}

// reportRollback checks whether the agent is rolling this deployment back. If so, it waits for the rollback, and
// returns an error that describes it.
func (d *deployment) reportRollback(ctx context.Context) error {
	name := d.application

	switch {
	case !d.release.Automatic, ctx.Err() != nil && d.release.isComplete:
		return nil
	case ctx.Err() != nil:
		return errors.New("the release was interrupted, so the agent rolls it back")
	case d.release.isComplete:
		// A service that had passed may have failed while this command waited for another.
		now, err := fetch[jailapi.Release](ctx, d.server, jailapi.GetRelease, name, nil)
		if err != nil || !now.State.IsUndone() {
			return err
		}
	}

	release, err := d.server.awaitRollback(ctx, d.env, name)
	if err != nil {
		return err
	}

	warnOfStatefulJails(d.env, release)
	noteKeptAccess(d.env, release)

	outcome := "was rolled back"
	if len(release.Stateful) > 0 {
		outcome = "was rolled back except for " + strings.Join(release.Stateful, " and ")
	}

	failure := fmt.Errorf("release %d %s, because %s", release.Number, outcome, release.Failure)

	return errors.Join(failure, rollbackProblems(release))
}
