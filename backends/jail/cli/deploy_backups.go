package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// backupWatchTimeout is long enough for a wrong key or command to fail. A large backup goes on in the background.
const backupWatchTimeout = 30 * time.Second

// A backupWatch tells a deployment whether its backups work. An agent tries new settings and credentials at once.
type backupWatch struct {
	deployment *deployment
	objects    application.Objects // those that declare a backup or a repository
	before     []jailapi.Volume
}

// watchBackups must be called before the documents are stored.
func watchBackups(ctx context.Context, d *deployment) backupWatch {
	w := backupWatch{deployment: d, objects: d.plan.Store.Where(concernsBackups)}
	w.before, _ = w.volumes(ctx) // any failure then counts as new

	return w
}

func concernsBackups(o application.Object) bool {
	if secret, isSecret := o.Document.(*apijail.Secret); isSecret {
		return secret.Values()[apijail.RepositoryKey] != nil
	}

	return o.IsWorkload() && o.Spec != nil && slices.ContainsFunc(o.Spec.Volumes, hasBackup)
}

// volumes returns those whose backups the objects concern. Each has a Backup.
func (w backupWatch) volumes(ctx context.Context) (concerned []jailapi.Volume, _ error) {
	if len(w.objects) == 0 {
		return nil, nil
	}

	all, err := fetch[[]jailapi.Volume](ctx, w.deployment.server.withoutNode(), jailapi.GetVolumes, "", nil)

	for _, v := range all {
		switch {
		case !slices.ContainsFunc(w.objects, func(o application.Object) bool { return backsUp(o, v) }):
		case v.Backup != nil:
			concerned = append(concerned, v)
		case v.Node != "" && (len(v.Jails) > 0 || v.ID == ""):
			v.Backup = &jailapi.BackupStatus{Untried: true} // its node has yet to report it
			concerned = append(concerned, v)
		}
	}

	return concerned, err
}

func backsUp(o application.Object, v jailapi.Volume) bool {
	if !o.IsWorkload() {
		return v.Backup != nil && v.Backup.Secret == o.Name
	}

	// The first replica stands for all.
	return slices.ContainsFunc(o.Spec.Volumes, func(declared apijail.Volume) bool {
		return hasBackup(declared) && (v.Name == declared.Name || v.Name == o.Name+"-0-"+declared.Name)
	})
}

// advise passes on what the host of a stored workload says about backups, unless it had some already.
func (w backupWatch) advise(ctx context.Context, o application.Object) {
	isKnown := func(v jailapi.Volume) bool { return backsUp(o, v) && v.Backup.Last != nil }
	if !o.IsWorkload() || !concernsBackups(o) || slices.ContainsFunc(w.before, isKnown) {
		return
	}

	name := o.Name
	if o.Kind == apijail.ServiceKind {
		name += "-0" // replicas with volumes are numbered
	}

	// It may have no node yet.
	if jail, _ := fetch[jailapi.JailStatus](ctx, w.deployment.server.withoutNode(), jailapi.GetJail, name, nil); jail.Advice != "" {
		warn(w.deployment.env, o.ID()+": "+jail.Advice)
	}
}

// report waits for the attempts, and repeats those that have failed before the deployment.
func (w backupWatch) report(ctx context.Context) {
	d := w.deployment
	if len(d.failed) > 0 {
		return
	}

	volumes, err := w.await(ctx)
	if err != nil {
		warn(d.env, "whether the backups work is unknown: "+report.OneLine(err))
	}

	ctx, cancel := context.WithTimeout(ctx, backupWatchTimeout)
	defer cancel()

	for _, v := range volumes {
		hasSameError := func(old jailapi.Volume) bool { return old.Name == v.Name && old.Backup.Error == v.Backup.Error }
		mayBeDrill := v.Origin != "" && v.Backup.Last == nil

		switch {
		case v.Backup.Untried:
			_, _ = fmt.Fprintf(d.env.Err, "The backup of volume %s has not ended yet. keel status will report a failure.\n", v.Name)
		case v.Backup.Error == "":
		case mayBeDrill:
			warn(d.env, "the copy "+v.Name+" has no backups of its own, as expected with a read-only repository: "+v.Backup.Error)
		case slices.ContainsFunc(w.before, hasSameError):
			w.retry(ctx, v)
		default:
			w.reportFailure(v, v.Backup.Error)
		}
	}
}

// retry is for a cause that may have been repaired elsewhere, such as the permissions of a key.
func (w backupWatch) retry(ctx context.Context, v jailapi.Volume) {
	d := w.deployment

	_, err := copyData[[]jailapi.Backup](ctx, d.server.withoutNode(), jailapi.TakeBackup, v.Name, url.Values{"retry": {"true"}}, nil)

	switch {
	case err == nil:
	case ctx.Err() != nil:
		warn(d.env, "the backup of volume "+v.Name+" has not ended yet, and the last one has failed: "+v.Backup.Error)
	default:
		w.reportFailure(v, report.OneLine(err))
	}
}

// reportFailure fails the deployment only if its settings may be the cause. During an outage of the storage, a script
// would otherwise take a release that is serving for one that has failed.
func (w backupWatch) reportFailure(v jailapi.Volume, cause string) {
	if v.Backup.HasWorked {
		warn(w.deployment.env, "the backup of volume "+v.Name+" fails, with settings that have worked before: "+cause)
		return
	}

	w.deployment.results.Add(drift.Result{Target: "backup/" + v.Name, Err: errors.New(cause)})
}

func (w backupWatch) await(ctx context.Context) (volumes []jailapi.Volume, err error) {
	isUntried := func(v jailapi.Volume) bool { return v.Backup.Untried }
	poll := wait.Poll{Interval: 300 * time.Millisecond, Timeout: backupWatchTimeout}

	_ = poll.Until(ctx, func() (bool, error) { // the volumes show a timeout
		volumes, err = w.volumes(ctx)

		return !slices.ContainsFunc(volumes, isUntried), err
	})

	return volumes, err
}
