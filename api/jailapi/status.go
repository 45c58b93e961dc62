package jailapi

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/jail"
)

// ResponseTimeout is the longest that the agent takes to respond. If reconciling takes longer,
// it responds with 202 and continues in the background.
const ResponseTimeout = 20 * time.Second

// A Phase summarises the state of a jail.
type Phase string

// The phases.
const (
	Pending  Phase = "Pending"  // the agent has not started the command yet
	Running  Phase = "Running"  // the command runs
	BackOff  Phase = "BackOff"  // the command exited or an action failed; the agent retries later
	Stopped  Phase = "Stopped"  // the command exited, and the restart policy leaves it so
	Deleting Phase = "Deleting" // the agent deletes the jail
	Unknown  Phase = "Unknown"  // the host does not respond, the agent has just started, or the record is unreadable
)

// A JailStatus is the state of a jail as the agent last observed it. keel get jails prints it.
type JailStatus struct {
	Name   string `json:"name" yaml:"name"`
	Record Record `json:"record" yaml:"record"`
	Phase  Phase  `json:"phase" yaml:"phase"`
	// Node is only set by a control plane.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Running is also false if it is unknown: see Phase.
	Running   bool       `json:"running" yaml:"running"`
	PID       int        `json:"pid,omitempty" yaml:"pid,omitempty"` // of the command, on the host
	StartedAt *time.Time `json:"startedAt,omitempty" yaml:"startedAt,omitempty"`
	// Ready is true if the declared command passes its readiness probe or, without a probe,
	// has stayed up for the agent's min-ready time.
	Ready bool `json:"ready" yaml:"ready"`
	// Stale is true if Ready is false only for want of a recent result, as after a pause of the agent.
	Stale bool `json:"stale,omitempty" yaml:"stale,omitempty"`

	// Unhealthy is set once a probe on Docker's schedule has used up its retries, until it succeeds again.
	Unhealthy bool `json:"unhealthy,omitempty" yaml:"unhealthy,omitempty"`

	// Blocked is set if the jail is not ready because another firewall drops the traffic to its ports, or because
	// an operator has to look at one of its volumes.
	Blocked bool `json:"blocked,omitempty" yaml:"blocked,omitempty"`

	// Monitoring is true until a new version has passed its probes for its whole monitor period. It may be Ready before.
	Monitoring bool `json:"monitoring,omitempty" yaml:"monitoring,omitempty"`
	// Progressing is true while the agent pulls an image or stops an outdated command.
	Progressing bool `json:"progressing,omitempty" yaml:"progressing,omitempty"`
	// Waiting is true while the latest spec waits for a dependency. An earlier one may still run.
	Waiting bool `json:"waiting,omitempty" yaml:"waiting,omitempty"`
	// Message explains why the jail is not ready, unless the cause is an error.
	Message string `json:"message,omitempty" yaml:"message,omitempty"`
	// Warning names something that keeps a jail from doing its job, or from keeping its data.
	Warning string `json:"warning,omitempty" yaml:"warning,omitempty"`
	// Advice names something that works, but at a cost. Unlike a Warning, it is no problem to be solved.
	Advice string `json:"advice,omitempty" yaml:"advice,omitempty"`
	// FailedUpdate explains why the last update has failed, and says whether it was rolled back. It stays until the next
	// apply.
	FailedUpdate string `json:"failedUpdate,omitempty" yaml:"failedUpdate,omitempty"`
	// ImageDigest identifies the OCI image. It is empty for a base image.
	ImageDigest string `json:"imageDigest,omitempty" yaml:"imageDigest,omitempty"`
	// PullFailed is true if LastError comes from pulling the image, or from a missing base image.
	PullFailed bool `json:"pullFailed,omitempty" yaml:"pullFailed,omitempty"`
	// OOMKills counts the processes of the last start that exceeded the memory limit, on Linux.
	OOMKills int `json:"oomKills,omitempty" yaml:"oomKills,omitempty"`
	// Restarts and LastExit are known since ObservedSince, when the agent started.
	Restarts      int       `json:"restarts" yaml:"restarts"`
	LastExit      *Exit     `json:"lastExit,omitempty" yaml:"lastExit,omitempty"`
	ObservedSince time.Time `json:"observedSince" yaml:"observedSince"`
	// LastError is the error of the last run, in one line. It is empty after a success.
	LastError string         `json:"lastError,omitempty" yaml:"lastError,omitempty"`
	Backoff   Backoff        `json:"backoff" yaml:"backoff"`
	Address   string         `json:"address,omitempty" yaml:"address,omitempty"` // without the prefix length
	Gateway   string         `json:"gateway,omitempty" yaml:"gateway,omitempty"` // with hostNetwork: where jails reach it
	Volumes   []MountedState `json:"volumes,omitempty" yaml:"volumes,omitempty"`
	Limits    Limits         `json:"limits" yaml:"limits"`
}

// Labels returns the labels of the jail's document, or nil if its record is unreadable.
func (j *JailStatus) Labels() map[string]string {
	if j.Record.Spec == nil {
		return nil
	}

	return j.Record.Spec.Metadata.Labels
}

// Cause reports why a jail is in its phase: its last error, or how its command exited.
func (j *JailStatus) Cause() string {
	if reason := cmp.Or(j.LastError, j.Message); reason != "" {
		return reason
	}

	exited := j.Phase == BackOff || j.Phase == Stopped
	if exited && j.LastExit != nil {
		return j.LastExit.String()
	}

	return ""
}

// A Record is the desired state of a jail as the agent has stored it: the spec, and whether the jail is stopped or
// being deleted. Spec is nil if the record is unreadable.
type Record struct {
	Spec     *jail.Jail `json:"spec,omitempty" yaml:"spec,omitempty"`
	Deleting bool       `json:"deleting" yaml:"deleting"`
	Stopped  bool       `json:"stopped,omitempty" yaml:"stopped,omitempty"` // by keel stop
}

// An Exit records how a jail's command exited.
type Exit struct {
	Code   *int       `json:"code" yaml:"code"` // nil: unknown, and treated as a failure
	At     *time.Time `json:"at,omitempty" yaml:"at,omitempty"`
	Reason string     `json:"reason,omitempty" yaml:"reason,omitempty"` // OOMKilled, or empty
	Output string     `json:"output,omitempty" yaml:"output,omitempty"` // the last lines; empty if the spec has sensitive values
}

// Backoff says when the agent next tries to start a jail that keeps failing. Both fields are nil if the agent is not
// waiting.
type Backoff struct {
	RetryIn *int `json:"retry_in_secs" yaml:"retry_in_secs"`
	Delay   *int `json:"current_delay_secs" yaml:"current_delay_secs"` // the next delay, after another failure
}

// MountedState says whether one volume of a jail is mounted. Mounted is also false if it is unknown.
type MountedState struct {
	Name      string      `json:"name" yaml:"name"`
	MountPath string      `json:"mountPath" yaml:"mountPath"`
	Size      jail.Memory `json:"size" yaml:"size"`
	Mounted   bool        `json:"mounted" yaml:"mounted"`
}

// Limits are the declared limits of a jail.
type Limits struct {
	CPU    jail.CPU    `json:"cpu,omitempty" yaml:"cpu,omitempty"`
	Memory jail.Memory `json:"memory,omitempty" yaml:"memory,omitempty"`
	// NotEnforced is the reason why the host does not enforce them, or empty.
	NotEnforced string `json:"notEnforced,omitempty" yaml:"notEnforced,omitempty"`
	// SoftMemory is true if the jail's memory is paged out at the limit, and no process is killed.
	SoftMemory bool `json:"softMemory,omitempty" yaml:"softMemory,omitempty"`
	// QuotaNotEnforced is the same as NotEnforced for the sizes of the root and the volumes.
	QuotaNotEnforced string `json:"quotaNotEnforced,omitempty" yaml:"quotaNotEnforced,omitempty"`
}

// A Volume is storage on the host. It outlives jails.
type Volume struct {
	Name  string   `json:"name" yaml:"name"`
	Size  int64    `json:"size" yaml:"size"`   // the quota in bytes; 0: none
	Jails []string `json:"jails" yaml:"jails"` // that declare it

	VolumeCopy `yaml:",inline"`

	// Copies is only set by a control plane, and has what all nodes have last reported under this name.
	Copies []NodeCopy `json:"copies,omitempty" yaml:"copies,omitempty"`
	// Backup is only set if it has a backup plan.
	Backup *BackupStatus `json:"backup,omitempty" yaml:"backup,omitempty"`
	// Node is only set by a control plane.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Missing is set by a control plane if the volume had data, and its node is alive and does not list it.
	Missing bool `json:"missing,omitempty" yaml:"missing,omitempty"`
}

// SizeText formats Size as documents have it, such as 8G. It is empty without a quota.
func (v Volume) SizeText() string { return string(jail.MemoryOf(v.Size)) }

// Applied is the response to PutJail: the steps that the agent took, and the jail's status after them.
type Applied struct {
	Changed    bool   `json:"changed" yaml:"changed"` // the record or the host
	Steps      []Step `json:"steps" yaml:"steps"`
	JailStatus `yaml:",inline"`
}

// A Step is one action of the agent. Result is as in the output of keel apply.
type Step struct {
	Text   string `json:"text" yaml:"text"`
	Result string `json:"result" yaml:"result"` // "changed", "unchanged", "would change", "undone", "skipped", "noted", "refused" or "failed"
	Error  string `json:"error,omitempty" yaml:"error,omitempty"`
}

// A Comparison is the response to DiffJail: the declared and the observed fields of a jail, and the steps that applying
// it would take.
type Comparison struct {
	Declared []Field `json:"declared" yaml:"declared"`
	Observed []Field `json:"observed" yaml:"observed"`
	Steps    []Step  `json:"steps" yaml:"steps"`
	// Conflict is the error with which PutJail would return 409, or empty.
	Conflict string `json:"conflict,omitempty" yaml:"conflict,omitempty"`
	// Failure is the error with which PutJail would return 507, or that of the run as far as
	// known, or empty.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
}

// A Field is one value of a jail. Value is nil, a string, a bool, a whole number or a list
// of strings. At most one of Unknown and Skip is set.
type Field struct {
	Path  []string `json:"path" yaml:"path,flow"`
	Value any      `json:"value" yaml:"value"`
	// Unknown is the reason why an observed value is unknown. Kind is its kind for
	// programs, such as "timeout".
	Unknown string `json:"unknown,omitempty" yaml:"unknown,omitempty"`
	Kind    string `json:"kind,omitempty" yaml:"kind,omitempty"`
	// Skip is the reason why a declared value is not compared.
	Skip string `json:"skip,omitempty" yaml:"skip,omitempty"`
	// Note, on an observed field, explains why drift is not corrected: the field cannot change.
	Note string `json:"note,omitempty" yaml:"note,omitempty"`
}

// OOMKilled is the Reason of an Exit after the jail exceeded its memory limit.
const OOMKilled = "OOMKilled"

func (e *Exit) String() string {
	text := "command exited with status unknown"
	if e.Code != nil {
		text = fmt.Sprintf("command exited with status %d", *e.Code)
	}
	if e.Reason != "" {
		text += " (" + e.Reason + ")"
	}
	if e.Output != "" {
		text += ": " + e.Output
	}

	return text
}

// An Image is an unpacked image on the host.
type Image struct {
	Name   string   `json:"name" yaml:"name"`                         // empty if its tag has moved to another image
	Digest string   `json:"digest,omitempty" yaml:"digest,omitempty"` // empty for a base image
	Jails  []string `json:"jails" yaml:"jails"`                       // the jails that use it
}

// Pruned is what PruneImages has removed.
type Pruned struct {
	Images       []string `json:"images,omitempty" yaml:"images,omitempty"` // by name, or else by digest
	PartialBytes int64    `json:"partialBytes" yaml:"partialBytes"`         // what unfinished pulls had downloaded
}

// Progress is the state of an image pull. The last one has Done or Error set.
type Progress struct {
	Digest   string `json:"digest" yaml:"digest"`
	Complete int64  `json:"complete" yaml:"complete"` // compressed bytes
	Total    int64  `json:"total" yaml:"total"`
	Done     bool   `json:"done,omitempty" yaml:"done,omitempty"`
	Error    string `json:"error,omitempty" yaml:"error,omitempty"`

	// For and Reason are only set by PullSet: the ID of the jail that needs the image, and the class of Error.
	For    string `json:"for,omitempty" yaml:"for,omitempty"`
	Reason Reason `json:"reason,omitempty" yaml:"reason,omitempty"`
}

func (p Progress) String() string {
	return fmt.Sprintf("%.1f of %.1f MiB", float64(p.Complete)/(1<<20), float64(p.Total)/(1<<20))
}

// HasSucceeded reports whether the command of a jail has exited with 0, and stays so.
func (j *JailStatus) HasSucceeded() bool {
	exitedWithZero := j.LastExit != nil && j.LastExit.Code != nil && *j.LastExit.Code == 0

	return j.Phase == Stopped && !j.Record.Stopped && exitedWithZero
}
