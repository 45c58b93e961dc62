package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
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

A rollback does not run jobs again. A service with a writable volume returns to
its previous version too, but keeps its current data. After keel compose update,
--restore-data also returns all volumes to the snapshot from before the update.
What was written since then is saved as another snapshot.

An Ingress keeps its access rules if they are stricter than the previous ones.
The command can follow an automatic rollback, to return what that has left in
place. It only works on a single host.`,
		Example: `  # In a directory with a compose.yaml that is deployed, undo the last update
  keel compose rollback

  # From any directory, undo the last update of the application named shop
  keel compose -p shop rollback`,
	}, rollbackSettings{ProjectSettings: projectSettings()}, (*rollbackSettings).run)
}

type rollbackSettings struct {
	ProjectSettings
	RestoreData   bool `flag:"restore-data" usage:"also restore the volumes from the snapshot before an unattended update"`
	RestoreAccess bool `flag:"restore-access" usage:"also restore the previous access rules of the Ingresses, even if they admit more visitors"`
}

func (s *rollbackSettings) run(ctx context.Context, env plugin.Env) error {
	switch {
	case len(env.Args) > 0:
		return usage("a release is rolled back as a whole: run the command without service names")
	case s.Context != "":
		return usage("a cluster keeps the revisions of each Service, and no whole releases: to go back, run " +
			"keel compose up --remove-orphans with the previous Compose file and .env, " +
			"or keel rollout undo service/NAME for each changed Service in keel get services")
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

	wanted := jailapi.Rollback{RestoreData: s.RestoreData, RestoreAccess: s.RestoreAccess}
	if _, err := p.call(ctx, jailapi.RollBackRelease, p.name, wanted); err != nil {
		return err
	}

	release, err := p.awaitRollback(ctx, p.env, p.name)
	if err != nil {
		return err
	}

	result := drift.Result{Target: applicationID(p.name), Changed: true, Steps: rollbackSteps(release)}

	if len(release.Problems) > 0 {
		result.Err = rollbackError(release)
		p.results.Add(result)
	} else {
		p.results.AddText(result, "  "+document.Printable(release.Outcome())+"\n")
	}

	noteKeptAccess(p.env, release)

	if release.CanRestoreData() && result.Err == nil {
		_, _ = fmt.Fprintln(p.env.Err, "Note: the data was not restored. If the new version has damaged it, "+
			"run keel compose rollback --restore-data.")
	}

	return p.outcome(ctx)
}

func composeAcknowledgeCommand() plugin.Command {
	return composeCommand(plugin.Command{
		Name:    "acknowledge",
		Summary: "stop reporting the application's failed updates in keel status",
		Long: `Tell the agent that you know of the application's failed or refused updates, so
that keel status no longer reports them. A rejected image remains rejected, and
a service that does not work is still reported. This command only works on a
single host.`,
		Example: `  # From any directory, acknowledge the failed update of the application shop
  keel compose -p shop acknowledge`,
	}, acknowledgeSettings{ProjectSettings: projectSettings()}, (*acknowledgeSettings).run)
}

type acknowledgeSettings struct {
	ProjectSettings
}

func (s *acknowledgeSettings) run(ctx context.Context, env plugin.Env) error {
	if len(env.Args) > 0 || s.Context != "" {
		return usage("this command applies to a whole application on a single host: run it without service names and --context-file")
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

	_, err = p.call(ctx, jailapi.AcknowledgeRelease, p.name, nil)

	return err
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

	if release.DataRestored {
		text := "restore " + strings.Join(release.Volumes, ", ") + " to their state before the update"
		steps = append(steps, jailapi.Step{Text: text, Result: report.Changed})
	}

	for _, name := range release.Restored {
		steps = append(steps, jailapi.Step{Text: "run the previous version of " + name, Result: report.Changed})
	}

	for _, name := range release.Stopped {
		steps = append(steps, jailapi.Step{Text: "stop " + name + ", which the release has added", Result: report.Changed})
	}

	return outcomes(steps)
}

// rollbackError describes a finished rollback. If the application does not work, the error names the command that
// returns the rest.
func rollbackError(release jailapi.Release) error {
	text := release.Outcome()

	switch {
	case len(release.Problems) > 0 && release.CanRestoreData():
		text += "; to return to the previous versions and their data, run keel compose rollback --restore-data"
	case release.AwaitsDecision():
		text += "; if the previous version can use the current data, run keel compose rollback"
	}

	return errors.New(text)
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

	res, err := d.server.send(context.WithoutCancel(ctx), endpoint, name, "", set)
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

	if libraries := d.release.Libraries; len(libraries) > 0 {
		_, _ = fmt.Fprintf(d.env.Err, "Note: an update neither copies nor restores a library: %s\n", strings.Join(libraries, ", "))
	}

	if size := d.release.SnapshotBytes; size >= largeSnapshot {
		_, _ = fmt.Fprintf(d.env.Err, "Note: the snapshot has copied %d GiB. To copy less, %s.\n", size>>30, driver.LibraryRemedy)
	}

	return nil
}

// largeSnapshot is the size in bytes from which an update suggests declaring a library.
const largeSnapshot = 1 << 30

// awaitSites waits until the sites that answered before the release answer again, and reports whether they do. It
// finds the fault of a service that has no check of its own, such as an application behind its own nginx.
func (d *deployment) awaitSites(ctx context.Context) bool {
	if !d.release.Automatic || len(d.release.Sites) == 0 || len(d.failed) > 0 || d.noStart {
		return true
	}

	server := *d.server
	server.release = "" // the check also works during a rollback

	var check jailapi.SiteCheck

	progress := waitPrinter{out: d.env.Err, target: applicationID(d.application)}
	poll := wait.Poll{Interval: time.Second, Timeout: apijail.DefaultProgressDeadlineSeconds * time.Second}

	err := poll.Until(ctx, func() (bool, error) {
		now, err := fetch[jailapi.SiteCheck](ctx, &server, jailapi.CheckSites, d.application, nil)
		if isUnreachable(err) {
			return false, nil
		}

		check = now
		if len(check.Failures) > 0 {
			progress.print(check.Failures[0])
		}

		return len(check.Failures) == 0, err
	})

	switch {
	case err == nil:
	case len(check.Failures) > 0:
		d.release.failure = strings.Join(check.Failures, "; ")
	default:
		d.results.Add(drift.Result{Target: applicationID(d.application), Err: fmt.Errorf("cannot check whether the sites answer: %w", err)})
	}

	return err == nil
}

// noteStatefulServices tells the user in advance which services an automatic rollback would leave on their new
// versions.
func (d *deployment) noteStatefulServices() {
	var named []string

	for _, o := range d.plan.Store.OfKind(apijail.Kind) {
		isExposed := slices.Contains(d.release.Stateful, o.Name) && slices.Contains(d.release.Guarded, o.Name)
		keepsRunning := d.verdicts[o.ID()].keepsRunning && !slices.Contains(d.newRoots, o.ID())

		if !isExposed || keepsRunning || o.Spec.UpdateTrial != nil || slices.Contains(named, o.Component()) {
			continue
		}

		named = append(named, o.Component())

		_, _ = fmt.Fprintf(d.env.Err, "Note: services.%s cannot be rolled back automatically, because it has a writable volume. "+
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

	noteKeptAccess(d.env, release)

	return rollbackError(release)
}
