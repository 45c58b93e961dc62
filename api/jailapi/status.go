package jailapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/jail"
)

// ResponseTimeout is the longest time that the agent takes to respond. If reconciling a jail takes longer, the agent
// responds with status 202 and continues in the background.
const ResponseTimeout = 20 * time.Second

// A Phase summarises the state of a jail.
type Phase string

// The phases.
const (
	Pending  Phase = "Pending"  // the agent has not started the command yet
	Running  Phase = "Running"  // the command is running
	BackOff  Phase = "BackOff"  // the command exited or an action failed; the agent retries later
	Stopped  Phase = "Stopped"  // the command has exited and will not be restarted, or an operator stopped the jail
	Deleting Phase = "Deleting" // the agent is deleting the jail
	Unknown  Phase = "Unknown"  // a host query failed, the agent has just started, or the record is unreadable
)

// A JailStatus is the state of a jail as the agent last observed it. keel get jails prints it.
type JailStatus struct {
	Name   string `json:"name" yaml:"name"`
	Record Record `json:"record" yaml:"record"`
	Phase  Phase  `json:"phase" yaml:"phase"`
	// Node is only set by a control plane.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Running is true if the jail's command is running. It is also false if the state is unknown, so check Phase too.
	Running bool `json:"running" yaml:"running"`
	// PID is the process ID of the jail's command, as the host sees it.
	PID       int        `json:"pid,omitempty" yaml:"pid,omitempty"`
	StartedAt *time.Time `json:"startedAt,omitempty" yaml:"startedAt,omitempty"`
	// Ready is true if the declared command passes its readiness probe. Without a probe, Ready is true once the command
	// has been running for the agent's min-ready time.
	Ready bool `json:"ready" yaml:"ready"`
	// Stale is true if Ready is false only because the agent has no recent observation of the jail, for example after
	// the agent was paused.
	Stale bool `json:"stale,omitempty" yaml:"stale,omitempty"`

	// Unhealthy becomes true once a readiness probe with the schedule Docker has used up its retries. It remains true
	// until the probe succeeds again.
	Unhealthy bool `json:"unhealthy,omitempty" yaml:"unhealthy,omitempty"`

	// Blocked is true if the jail is not ready because another firewall drops the traffic to the jail's ports, or
	// because one of the jail's volumes needs an operator's attention.
	Blocked bool `json:"blocked,omitempty" yaml:"blocked,omitempty"`

	// Monitoring is true until a new version has passed its probes for the whole monitor period. The jail may become
	// Ready before that period ends.
	Monitoring bool `json:"monitoring,omitempty" yaml:"monitoring,omitempty"`
	// Progressing is true while the agent is carrying out a change, for example while it pulls an image or stops an
	// outdated command.
	Progressing bool `json:"progressing,omitempty" yaml:"progressing,omitempty"`
	// Waiting is true while the latest spec waits for a dependency. An earlier version of the jail may still be
	// running.
	Waiting bool `json:"waiting,omitempty" yaml:"waiting,omitempty"`
	// Message explains why the jail is not ready. If the cause is an error, see LastError instead.
	Message string `json:"message,omitempty" yaml:"message,omitempty"`
	// Warning describes a problem that prevents the jail from doing its job, or from keeping its data.
	Warning string `json:"warning,omitempty" yaml:"warning,omitempty"`
	// RootData lists the VOLUME paths of the image to which a replica without volumes has written. The data is in the
	// replica's root, so the control plane refuses an update that would delete it.
	RootData []string `json:"rootData,omitempty" yaml:"rootData,omitempty"`
	// Advice describes something that works, but has a drawback. Unlike a Warning, Advice needs no action.
	Advice string `json:"advice,omitempty" yaml:"advice,omitempty"`
	// Refusals describes the connections of the jail that isolation has refused recently, and how to allow them. A
	// refusal is not a problem in itself: a late answer to a client that has given up causes one too.
	Refusals string `json:"refusals,omitempty" yaml:"refusals,omitempty"`
	// FailedUpdate explains why the last update failed, and says whether the update was rolled back. The next apply
	// clears this field.
	FailedUpdate string `json:"failedUpdate,omitempty" yaml:"failedUpdate,omitempty"`
	// HasFailedOutput is true if the agent has kept the last lines of the version that FailedUpdate is about.
	HasFailedOutput bool `json:"hasFailedOutput,omitempty" yaml:"hasFailedOutput,omitempty"`
	// ImageDigest identifies the OCI image. It is empty for a base image.
	ImageDigest string `json:"imageDigest,omitempty" yaml:"imageDigest,omitempty"`
	// PullFailed is true if LastError comes from pulling the image, or from a missing base image.
	PullFailed bool `json:"pullFailed,omitempty" yaml:"pullFailed,omitempty"`
	// OOMKills is the number of processes that were killed at the memory limit since the jail last started. It is only
	// set on Linux.
	OOMKills int `json:"oomKills,omitempty" yaml:"oomKills,omitempty"`
	// Restarts is the number of times that the command was restarted since ObservedSince.
	Restarts int `json:"restarts" yaml:"restarts"`
	// LastExit describes the most recent exit of the command that the agent knows of.
	LastExit *Exit `json:"lastExit,omitempty" yaml:"lastExit,omitempty"`
	// ObservedSince is when the agent started.
	ObservedSince time.Time `json:"observedSince" yaml:"observedSince"`
	// LastError is the error of the last attempt to reconcile the jail, in one line. It is empty if that attempt
	// succeeded.
	LastError string  `json:"lastError,omitempty" yaml:"lastError,omitempty"`
	Backoff   Backoff `json:"backoff" yaml:"backoff"`
	// Address is the jail's IP address, without the prefix length.
	Address string `json:"address,omitempty" yaml:"address,omitempty"`
	// Gateway is only set for a jail with hostNetwork. It is the address at which other jails reach this jail.
	Gateway string         `json:"gateway,omitempty" yaml:"gateway,omitempty"`
	Volumes []MountedState `json:"volumes,omitempty" yaml:"volumes,omitempty"`
	Limits  Limits         `json:"limits" yaml:"limits"`
}

// FirewallBlocks begins the Message or Warning of a jail or an Ingress whose connections another firewall drops.
const FirewallBlocks = "the host's firewall blocks connections "

// Labels returns the labels of the jail's document, or nil if its record is unreadable.
func (j *JailStatus) Labels() map[string]string {
	if j.Record.Spec == nil {
		return nil
	}

	return j.Record.Spec.Metadata.Labels
}

// Cause explains why the jail is in its current phase. It returns the first of these that applies: LastError, Message,
// a description of how the command exited, or "".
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
	Stopped  bool       `json:"stopped,omitempty" yaml:"stopped,omitempty"` // true after keel stop
}

// An Exit records how a jail's command exited.
type Exit struct {
	// Code is the exit status. It is nil if the status is unknown, which the agent treats as a failure.
	Code   *int       `json:"code" yaml:"code"`
	At     *time.Time `json:"at,omitempty" yaml:"at,omitempty"`
	Reason string     `json:"reason,omitempty" yaml:"reason,omitempty"` // OOMKilled, or empty
	// RanSeconds is how long the command ran at most, or nil if that is unknown.
	RanSeconds *int `json:"ranSeconds,omitempty" yaml:"ranSeconds,omitempty"`
	// Output holds the last lines that the command wrote. It is empty if the spec has sensitive values.
	Output string `json:"output,omitempty" yaml:"output,omitempty"`
}

// Backoff says when the agent next tries to start a jail that keeps failing. Both fields are nil if the agent is not
// waiting.
type Backoff struct {
	// RetryIn is the time until the next attempt, in seconds.
	RetryIn *int `json:"retry_in_secs" yaml:"retry_in_secs"`
	// Delay is how many seconds the agent will wait if the next attempt fails too.
	Delay *int `json:"current_delay_secs" yaml:"current_delay_secs"`
}

// MountedState says whether one volume of a jail is mounted. Mounted is also false if the state is unknown.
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
	// NotEnforced says why the host does not enforce the CPU and memory limits. It is empty if they are enforced.
	NotEnforced string `json:"notEnforced,omitempty" yaml:"notEnforced,omitempty"`
	// SoftMemory is true if the host pages out the jail's memory at the limit, instead of killing a process.
	SoftMemory bool `json:"softMemory,omitempty" yaml:"softMemory,omitempty"`
	// QuotaNotEnforced says why the host does not enforce the size limits of the root file system and the volumes. It
	// is empty if they are enforced.
	QuotaNotEnforced string `json:"quotaNotEnforced,omitempty" yaml:"quotaNotEnforced,omitempty"`
}

// A Volume is the status of a volume, which is storage on the host that outlives the jails that use it.
type Volume struct {
	Name  string   `json:"name" yaml:"name"`
	Size  int64    `json:"size" yaml:"size"`   // the quota in bytes, or 0 for no quota
	Jails []string `json:"jails" yaml:"jails"` // the jails that declare the volume

	VolumeCopy `yaml:",inline"`

	// Copies lists the copies that the nodes last reported under this volume's name. It is only set by a control plane.
	Copies []NodeCopy `json:"copies,omitempty" yaml:"copies,omitempty"`
	// Backup is the state of the volume's backups. It is only set if the volume has a backup plan.
	Backup *BackupStatus `json:"backup,omitempty" yaml:"backup,omitempty"`
	// Unloaded is the ID of a backup whose restore into the volume is not complete.
	Unloaded string `json:"unloaded,omitempty" yaml:"unloaded,omitempty"`
	// Node is only set by a control plane.
	Node string `json:"node,omitempty" yaml:"node,omitempty"`
	// Missing is true if the volume once had data, but its node no longer reports the volume although the node is
	// alive. It is only set by a control plane.
	Missing bool `json:"missing,omitempty" yaml:"missing,omitempty"`
}

// SizeText formats Size in the notation of documents, such as 8G. It returns "" if the volume has no quota.
func (v Volume) SizeText() string { return string(jail.MemoryOf(v.Size)) }

// Applied is the response to PutJail: the steps that the agent took, and the jail's status after them.
type Applied struct {
	Changed    bool   `json:"changed" yaml:"changed"` // true if the stored record or the host has changed
	Steps      []Step `json:"steps" yaml:"steps"`
	JailStatus `yaml:",inline"`
}

// A Step is one action that the agent took, or would take.
type Step struct {
	Text string `json:"text" yaml:"text"`
	// Result is the outcome, as in the output of keel apply: "changed", "unchanged", "would change", "undone",
	// "skipped", "noted", "refused" or "failed".
	Result string `json:"result" yaml:"result"`
	Error  string `json:"error,omitempty" yaml:"error,omitempty"`
}

// A Comparison is the response to DiffJail and the other diff endpoints. It lists the declared and the observed fields
// of an object, and the steps that applying the document would take.
type Comparison struct {
	Declared []Field `json:"declared" yaml:"declared"`
	Observed []Field `json:"observed" yaml:"observed"`
	Steps    []Step  `json:"steps" yaml:"steps"`
	// Conflict is the error message with which PutJail would return status 409. It is empty if there is no conflict.
	Conflict string `json:"conflict,omitempty" yaml:"conflict,omitempty"`
	// Failure is the error message with which PutJail would return status 507, or with which reconciling is already
	// known to fail. It is empty if no failure is expected.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
}

// A Field is one declared or observed value in a Comparison. Value is nil, a string, a bool, an integer or a list of
// strings. At most one of Unknown and Skip is set.
type Field struct {
	Path  []string `json:"path" yaml:"path,flow"`
	Value any      `json:"value" yaml:"value"`
	// Unknown says why an observed value could not be determined.
	Unknown string `json:"unknown,omitempty" yaml:"unknown,omitempty"`
	// Kind classifies the reason in Unknown for programs, such as "timeout".
	Kind string `json:"kind,omitempty" yaml:"kind,omitempty"`
	// Skip is the reason why a declared value is not compared.
	Skip string `json:"skip,omitempty" yaml:"skip,omitempty"`
	// Note is set on an observed field that cannot be changed. It explains why the agent does not correct the drift.
	Note string `json:"note,omitempty" yaml:"note,omitempty"`
}

// UnmarshalJSON decodes a whole number as an int64. By default it would be a float64, which prints with an exponent.
func (f *Field) UnmarshalJSON(text []byte) error {
	type plain Field // without this method

	if err := json.Unmarshal(text, (*plain)(f)); err != nil {
		return err
	}

	if number, ok := f.Value.(float64); ok && number == float64(int64(number)) {
		f.Value = int64(number)
	}

	return nil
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
	Name   string   `json:"name" yaml:"name"`                         // empty if the tag has moved to another image
	Digest string   `json:"digest,omitempty" yaml:"digest,omitempty"` // empty for a base image
	Jails  []string `json:"jails" yaml:"jails"`                       // the jails that use it

	// Imported is true if the image comes from keel image import, and not from a registry.
	Imported bool `json:"imported,omitempty" yaml:"imported,omitempty"`
}

// Pruned is the response to PruneImages. It describes what was removed.
type Pruned struct {
	// Images lists the removed images by name, or by digest if an image had no name.
	Images []string `json:"images,omitempty" yaml:"images,omitempty"`
	// PartialBytes is the size of the unfinished downloads that were removed.
	PartialBytes int64 `json:"partialBytes" yaml:"partialBytes"`
}

// Progress is the state of an image pull. The last Progress in a stream has Done or Error set.
type Progress struct {
	Digest   string `json:"digest" yaml:"digest"`
	Complete int64  `json:"complete" yaml:"complete"` // the compressed bytes downloaded so far
	Total    int64  `json:"total" yaml:"total"`
	Done     bool   `json:"done,omitempty" yaml:"done,omitempty"`
	Error    string `json:"error,omitempty" yaml:"error,omitempty"`

	// For is the ID of the object that needs the image, such as jail/db. It is only set by PullSet.
	For string `json:"for,omitempty" yaml:"for,omitempty"`
	// Exposure is like [Verdict.Exposure], for a node of a cluster that would run the object.
	Exposure string `json:"exposure,omitempty" yaml:"exposure,omitempty"`
	// Reason classifies Error as an HTTP status. It is only set by PullSet.
	Reason Reason `json:"reason,omitempty" yaml:"reason,omitempty"`
}

func (p Progress) String() string {
	return fmt.Sprintf("%.1f of %.1f MiB", float64(p.Complete)/(1<<20), float64(p.Total)/(1<<20))
}

// HasSucceeded reports whether the jail's command has exited with status 0 and will not be restarted. It returns false
// for a jail that an operator has stopped.
func (j *JailStatus) HasSucceeded() bool {
	exitedWithZero := j.LastExit != nil && j.LastExit.Code != nil && *j.LastExit.Code == 0

	return j.Phase == Stopped && !j.Record.Stopped && exitedWithZero
}
