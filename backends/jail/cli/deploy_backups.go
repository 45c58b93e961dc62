package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	before     map[string]string   // the errors by volume
}

// watchBackups must be called before the documents are stored.
func watchBackups(ctx context.Context, d *deployment) backupWatch {
	w := backupWatch{deployment: d, objects: d.plan.Store.Where(concernsBackups), before: map[string]string{}}

	volumes, _ := w.volumes(ctx) // any failure then counts as new
	for name, status := range volumes {
		w.before[name] = status.Error
	}

	return w
}

func concernsBackups(o application.Object) bool {
	if secret, isSecret := o.Document.(*apijail.Secret); isSecret {
		return secret.Values()[apijail.RepositoryKey] != nil
	}

	return o.IsWorkload() && o.Spec != nil && slices.ContainsFunc(o.Spec.Volumes, hasBackup)
}

// volumes returns the state of the backups that the objects concern, by volume.
func (w backupWatch) volumes(ctx context.Context) (map[string]jailapi.BackupStatus, error) {
	statuses := map[string]jailapi.BackupStatus{}
	if len(w.objects) == 0 {
		return statuses, nil
	}

	all, err := fetch[[]jailapi.Volume](ctx, w.deployment.server.withoutNode(), jailapi.GetVolumes, "", nil)

	for _, v := range all {
		switch {
		case !slices.ContainsFunc(w.objects, func(o application.Object) bool { return backsUp(o, v) }):
		case v.Backup != nil:
			statuses[v.Name] = *v.Backup
		case v.Node != "" && (len(v.Jails) > 0 || v.ID == ""):
			statuses[v.Name] = jailapi.BackupStatus{Untried: true} // its node has yet to report it
		}
	}

	return statuses, err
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

// report waits for the attempts. One that has failed before the deployment is only a warning.
func (w backupWatch) report(ctx context.Context) {
	d := w.deployment
	if len(d.failed) > 0 {
		return
	}

	statuses, err := w.await(ctx)
	if err != nil {
		warn(d.env, "whether the backups work is unknown: "+report.OneLine(err))
	}

	for _, name := range slices.Sorted(maps.Keys(statuses)) {
		switch status := statuses[name]; {
		case status.Untried:
			_, _ = fmt.Fprintf(d.env.Err, "The backup of volume %s has not ended yet. keel status will report a failure.\n", name)
		case status.Error == "":
		case status.Error == w.before[name]:
			warn(d.env, "the backups of volume "+name+" still fail: "+status.Error)
		default:
			d.results.Add(drift.Result{Target: "backup/" + name, Err: errors.New(status.Error)})
		}
	}
}

func (w backupWatch) await(ctx context.Context) (statuses map[string]jailapi.BackupStatus, err error) {
	isUntried := func(status jailapi.BackupStatus) bool { return status.Untried }
	poll := wait.Poll{Interval: 300 * time.Millisecond, Timeout: backupWatchTimeout}

	_ = poll.Until(ctx, func() (bool, error) { // the statuses show a timeout
		statuses, err = w.volumes(ctx)

		return !slices.ContainsFunc(slices.Collect(maps.Values(statuses)), isUntried), err
	})

	return statuses, err
}
