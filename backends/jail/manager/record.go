package manager

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/image"
)

// A Record is the stored state of a jail. Records are passed by value, and the data that a Record points to must never
// be modified.
type Record struct {
	Phase Phase `json:"phase"`

	// Reason is the liveness failure that has led to Failed or Restarting.
	Reason string `json:"reason,omitempty"`

	// ExitCode is the exit status of a Finished command, or nil if the status is unknown.
	ExitCode *int `json:"exitCode,omitempty"`

	Spec *apijail.Jail `json:"spec"`

	// Image is the image that the spec's reference resolved to when the spec was applied. It is nil for a base image.
	Image *image.Image `json:"image,omitempty"`

	// Secrets holds the values of the Secrets that the spec refers to, as of the last change of the record.
	Secrets apijail.BoundSecrets `json:"secrets,omitzero"`

	// Address is the address that the agent has assigned. It is empty if the spec declares an address.
	Address string `json:"address,omitempty"`

	// Release is the number of the release that has stored this version, or 0. Only the failure of such a record rolls
	// that release back. A later change outside a release, such as a new root, clears the number.
	Release int `json:"release,omitempty"`

	// Instance distinguishes this jail's root from the retired roots of deleted jails with the same name.
	Instance int `json:"instance,omitempty"`

	// UsedVolumes names the volumes that may contain the jail's data. If such a volume is missing, the agent does not
	// replace it with an empty volume.
	UsedVolumes []string `json:"usedVolumes,omitempty"`

	// HadSecrets is set if an earlier spec had sensitive values, which the jail's output may still contain.
	HadSecrets bool `json:"hadSecrets,omitempty"`

	// AwaitsDependencies is set when a spec is new or has changed, and is cleared once its dependencies are met.
	AwaitsDependencies bool `json:"awaitsDependencies,omitempty"`

	// AwaitsSurge is set on a successor until its surge replica has passed and has taken over the requests.
	AwaitsSurge bool `json:"awaitsSurge,omitempty"`

	// Trial is set while an update can still be rolled back with its data. Either spec.updateTrial or an unattended
	// release asks for that.
	Trial *Trial `json:"trial,omitempty"`

	// Rollout is set while the agent observes whether this version works.
	Rollout *Rollout `json:"rollout,omitempty"`

	// FailedUpdate explains why an update was rolled back to this version, or why this version has failed.
	FailedUpdate string `json:"failedUpdate,omitempty"`

	// FailedOutput holds the last lines that the failed version has written. They may contain secrets.
	FailedOutput string `json:"failedOutput,omitempty"`

	// FailedSecrets are the new values of Secrets that came with the failed update. The agent does not try these values
	// again by itself, but only when an operator applies them.
	FailedSecrets *apijail.BoundSecrets `json:"failedSecrets,omitempty"`

	// Next is the successor. It replaces this record once its image is present and the current jail has been removed.
	Next *Record `json:"next,omitempty"`
}

// in returns a copy of the record in the given phase. It clears Reason and ExitCode, which belong to the old phase.
func (r Record) in(phase Phase) Record {
	r.Phase = phase
	r.Reason = ""
	r.ExitCode = nil

	return r
}

// started returns the record of a jail whose command was started.
func (r Record) started() Record {
	r.UsedVolumes = r.managedVolumes()

	return r.in(Started)
}

// finished returns the record of a jail whose command has exited and will not be restarted.
func (r Record) finished(exitCode *int) Record {
	r = r.in(Finished)
	r.ExitCode = exitCode

	return r
}

// unhealthy returns the record of a jail whose liveness probe has failed.
func (r Record) unhealthy(reason string) Record {
	if r.Spec.Spec.RestartPolicy == apijail.Never {
		r = r.in(Failed)
	} else {
		r = r.in(Restarting)
	}

	r.Reason = reason

	return r
}

// replacing returns a copy of r in the phase Replacing, in which the jail is removed and then
// recreated from r.Next. existing lists the volumes of r.Next that are already on the host.
func (r Record) replacing(existing []string) Record {
	next := r.Next.released()
	next.UsedVolumes = existing

	switch {
	case r.resumes():
		next = next.in(Creating)
	case r.Phase == Stopped:
		next = next.in(Stopped)
	}

	r.Next = &next

	return r.in(Replacing)
}

// stopped returns the record of a jail that an operator has stopped.
func (r Record) stopped() Record {
	if r.resumes() {
		r.Next = new(r.Next.in(Creating))
	}

	return r.in(Stopped)
}

// unstarted returns a copy of r in which a newly created or updated jail is left stopped, for the
// option jailapi.NoStart. If the update would restart or replace a running jail, that jail is
// stopped too.
func unstarted(r Record) Record {
	switch {
	case r.Phase == Replacing:
		r.Next = new(r.Next.in(Stopped))
	case r.Phase == Creating, r.isOutdated():
		r = r.stopped()
	}

	return r.released()
}

// isOutdated reports whether the current command must be stopped because the jail is about to be restarted or replaced.
func (r Record) isOutdated() bool { return r.Next != nil || r.Phase == Restarting }

// resumedIf returns r unchanged unless requested is true. In that case, it returns a copy in which
// a stopped, failed or finished jail starts again once its dependencies are met. If the jail is
// about to be recreated from r.Next, only the new jail will start.
func (r Record) resumedIf(requested bool) Record {
	switch {
	case !requested:
	case r.Next != nil && r.Phase == Stopped:
		r.Next = new(r.Next.in(Restarting))
	case r.Next != nil:
		r.Next = new(r.Next.in(Creating))
	case r.Phase.keepsStopped(), r.Phase == Finished:
		return r.in(Restarting).awaiting()
	}

	return r
}

// resumes reports whether the jail is about to be recreated from r.Next, and should then start even
// if it is stopped now.
func (r Record) resumes() bool { return r.Next != nil && r.Next.Phase == Restarting }

// withSpec returns a copy of r with a new spec and new Secret values, for an update that does not
// recreate the jail. The phase becomes Restarting if the change requires a restart.
func (r Record) withSpec(j *apijail.Jail, secrets apijail.BoundSecrets) Record {
	old := r.workload().EffectiveSpec()
	r.Spec = j
	r.Secrets = secrets
	r.Next = nil

	if j.Spec.Update == nil || (r.Rollout.previous() != nil && !j.Spec.Update.AutoRollback) {
		r.Rollout = nil
	}

	needsRestart := apijail.NeedsRestart(old, r.workload().EffectiveSpec())
	if r.AwaitsDependencies || needsRestart {
		r = r.awaiting()
	}

	switch {
	case r.Phase == Stopped || r.Phase == Restarting:
		return r // the next start uses the new spec
	case needsRestart:
		return r.in(Restarting)
	case r.Phase == Failed && !sameJSON(old, r.workload().EffectiveSpec()):
		return r.in(Restarting)
	case r.Phase == Finished && !r.staysStopped(r.ExitCode):
		return r.in(Started)
	}

	return r
}

// staysStopped reports whether the restart policy forbids a restart after the command has exited. The exit code is nil
// if the exit status is unknown.
func (r Record) staysStopped(exitCode *int) bool {
	policy := r.Spec.Spec.Restart()
	succeeded := exitCode != nil && *exitCode == 0

	return policy == apijail.Never || (policy == apijail.OnFailure && succeeded)
}

// stoppedByOperator reports whether keel stop is in effect. A stopped jail remains stopped when it is replaced.
func (r Record) stoppedByOperator() bool {
	if r.Phase == Replacing {
		return r.Next.Phase == Stopped
	}

	return r.Phase == Stopped && !r.resumes()
}

// withNext returns a slice with r and, if the jail is about to be recreated, its new definition
// r.Next. It returns nil for the zero Record.
func (r Record) withNext() []Record {
	switch {
	case r.Spec == nil:
		return nil
	case r.Next != nil:
		return []Record{r, *r.Next}
	}

	return []Record{r}
}

// latest returns the jail's newest definition: r.Next if the jail is about to be recreated, and
// otherwise r.
func (r Record) latest() Record { return *cmp.Or(r.Next, &r) }

func (r Record) name() string { return r.Spec.Metadata.Name }

// workloadName returns a name that all replicas and jobs of a service have in common.
func (r Record) workloadName() string {
	metadata := r.Spec.Metadata
	if component := metadata.Labels[apijail.ComponentLabel]; component != "" {
		return metadata.Application() + "/" + component
	}

	return cmp.Or(metadata.Labels[clusterapi.ServiceLabel], metadata.Name)
}

func (r Record) rootName() string { return rootName(r.name(), r.Instance) }

func (r Record) address() string { return cmp.Or(r.Spec.Spec.Network.Address, r.Address) }

// ip returns the address without its prefix length.
func (r Record) ip() string {
	ip, _, _ := strings.Cut(r.address(), "/")

	return ip
}

// owner returns whether the jail was applied to this host or by a cluster. The agent's own Ingress jail belongs to the
// host.
func (r Record) owner() jailapi.Owner {
	if r.Spec.Metadata.Labels[clusterapi.ClusterLabel] != "" {
		return jailapi.ClusterOwner
	}

	return jailapi.HostOwner
}

// isStandalone reports whether an operator has applied the jail directly to this host. It is false for the jails of a
// cluster, and for the agent's own Ingress jail.
func (r Record) isStandalone() bool {
	return r.owner() == jailapi.HostOwner && r.name() != apijail.IngressJail
}

// isReplica reports whether the jail belongs to a Service.
func (r Record) isReplica() bool {
	return !r.isStandalone() && r.Spec.Metadata.Labels[clusterapi.ServiceLabel] != ""
}

// isStatelessReplica reports whether the control plane may replace the jail, and delete its root, at any time.
func (r Record) isStatelessReplica() bool {
	return r.isReplica() && !r.Spec.Spec.IsStateful()
}

// imageID returns the image's dataset, relative to Keel's parent dataset.
func (r Record) imageID() string {
	if r.Image != nil {
		return r.Image.ID()
	}

	return r.Spec.Spec.Image
}

// managedVolumes returns the names of the volumes that can have snapshots.
func (r Record) managedVolumes() []string {
	var names []string
	for _, v := range r.Spec.Spec.Volumes {
		if v.IsManaged() {
			names = append(names, v.Name)
		}
	}

	return names
}

// snapshotVolumes returns the names of the volumes that the snapshot of an update trial includes.
func (r Record) snapshotVolumes() []string {
	var names []string
	for _, v := range r.Spec.Spec.Volumes {
		if v.IsSnapshotted() {
			names = append(names, v.Name)
		}
	}

	return names
}

func (r Record) hasUsed(volume string) bool {
	return slices.Contains(r.UsedVolumes, volume)
}

// validate checks a record that was read for the named jail, and the pending replacement in its Next field.
func (r Record) validate(name string) error {
	switch {
	case r.Spec == nil:
		return errors.New("the record has no spec")
	case r.name() != name:
		return fmt.Errorf("the record holds the jail %q, which does not match the file name", r.name())
	case r.Phase.successors() == nil:
		return fmt.Errorf("the record has the unknown phase %q", r.Phase)
	case r.Phase == Replacing && r.Next == nil:
		return errors.New("the jail is being replaced, but has no successor")
	}

	if err := r.Spec.Validate().Err(); err != nil {
		return err
	}

	hasAddress := apijail.CheckAddress(r.address()) == nil
	hasImage := (r.Image == nil) == apijail.IsBaseImage(r.Spec.Spec.Image)
	hasCommand := len(r.workload().Command().Argv) > 0

	if !hasAddress || !hasImage || !hasCommand {
		return errors.New("the record lacks the address, image or command that was resolved at apply")
	}

	if r.Trial.is(Probing) && r.Spec.Spec.UpdateTrial == nil && r.Release == 0 {
		return errors.New("the jail is on trial, but its spec has no updateTrial")
	}

	if err := r.Trial.validate(name); err != nil {
		return err
	}

	if err := r.Rollout.validate(r); err != nil {
		return err
	}

	if r.AwaitsSurge && r.Rollout == nil {
		return errors.New("the jail awaits a surge replica, but has no rollout")
	}

	if r.Next == nil {
		return nil
	}

	return r.Next.validate(name)
}

// sameJSON reports whether two values have the same JSON encoding. An empty field and an omitted field are therefore
// equal.
func sameJSON(a, b any) bool {
	first, errFirst := json.Marshal(a)
	second, errSecond := json.Marshal(b)

	return errFirst == nil && errSecond == nil && bytes.Equal(first, second)
}
