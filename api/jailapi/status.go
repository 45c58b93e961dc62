package jailapi

import (
	"time"

	"github.com/tlspu/keel/api/jail"
)

// Patience is the maximum time until the agent answers. If a run of a jail takes longer,
// the agent answers with status 202 and completes the run.
const Patience = 20 * time.Second

// A Phase says in one word how a jail is.
type Phase string

// The phases.
const (
	Pending  Phase = "Pending"  // the agent has not started the command yet
	Running  Phase = "Running"  // the command runs
	BackOff  Phase = "BackOff"  // the command ended or an action failed; the agent retries later
	Stopped  Phase = "Stopped"  // the command ended, and the restart policy leaves it so
	Deleting Phase = "Deleting" // the agent deletes the jail
	Unknown  Phase = "Unknown"  // the host does not answer, the agent has just started, or the record is unreadable
)

// A JailStatus is what the agent knew about a jail after its last run.
type JailStatus struct {
	Name   string `yaml:"name"`
	Record Record `yaml:"record"`
	Phase  Phase  `yaml:"phase"`
	// Running is also false if it is unknown: see Phase.
	Running   bool       `yaml:"running"`
	PID       int        `yaml:"pid,omitempty"` // of the command, on the host
	StartedAt *time.Time `yaml:"startedAt,omitempty"`
	// Restarts and LastExit are known since ObservedSince, when the agent started.
	Restarts      int       `yaml:"restarts"`
	LastExit      *Exit     `yaml:"lastExit,omitempty"`
	ObservedSince time.Time `yaml:"observedSince"`
	// LastError is the error of the last run, in one line. It is empty after a success.
	LastError string         `yaml:"lastError,omitempty"`
	Backoff   Backoff        `yaml:"backoff"`
	Address   string         `yaml:"address,omitempty"` // without the prefix length
	Volumes   []MountedState `yaml:"volumes,omitempty"`
	Limits    Limits         `yaml:"limits"`
}

// A Record is what the agent has stored of a jail. Spec is nil if the record is unreadable.
type Record struct {
	Spec         *jail.Jail `yaml:"spec,omitempty"`
	EpairOrdinal int        `yaml:"epair_ordinal"`
	Deleting     bool       `yaml:"deleting"`
}

// An Exit is the end of a jail's command.
type Exit struct {
	Code *int       `yaml:"code"` // nil: unknown, and treated as a failure
	At   *time.Time `yaml:"at,omitempty"`
}

// Backoff says when the agent acts again. Both are nil if it need not wait.
type Backoff struct {
	RetryIn *int `yaml:"retry_in_secs"`
	Delay   *int `yaml:"current_delay_secs"` // the next delay, after another failure
}

// MountedState is a volume of a jail. Mounted is also false if it is unknown.
type MountedState struct {
	Name      string      `yaml:"name"`
	MountPath string      `yaml:"mountPath"`
	Size      jail.Memory `yaml:"size"`
	Mounted   bool        `yaml:"mounted"`
}

// Limits are the declared limits of a jail.
type Limits struct {
	CPU    jail.CPU    `yaml:"cpu,omitempty"`
	Memory jail.Memory `yaml:"memory,omitempty"`
	// NotEnforced is the reason why the host does not enforce them, or empty.
	NotEnforced string `yaml:"notEnforced,omitempty"`
}

// A Volume is storage on the host. It outlives jails.
type Volume struct {
	Name  string   `yaml:"name"`
	Size  int64    `yaml:"size"`  // the quota in bytes; 0: none
	Jails []string `yaml:"jails"` // that declare it
}

// Applied is the answer of PutJail.
type Applied struct {
	Changed    bool   `yaml:"changed"` // the record or the host
	Steps      []Step `yaml:"steps"`
	JailStatus `yaml:",inline"`
}

// A Step is one action of the agent. Result is as in the output of keel apply.
type Step struct {
	Text   string `yaml:"text"`
	Result string `yaml:"result"` // "changed", "unchanged", "would change", "undone", "skipped", "noted", "refused" or "failed"
	Error  string `yaml:"error,omitempty"`
}

// A Comparison is the answer of DiffJail: both sides, and what PutJail would do.
type Comparison struct {
	Declared []Leaf `yaml:"declared"`
	Observed []Leaf `yaml:"observed"`
	Steps    []Step `yaml:"steps"`
	// Conflict is the error with which PutJail would answer 409, or empty.
	Conflict string `yaml:"conflict,omitempty"`
	// Failure is the error with which PutJail would answer 507, or that of the run as far as
	// known, or empty.
	Failure string `yaml:"failure,omitempty"`
}

// A Leaf is one value of a jail. Value is nil, a string, a bool, a whole number or a list
// of strings. At most one of Unknown and Skip is set.
type Leaf struct {
	Path  []string `yaml:"path,flow"`
	Value any      `yaml:"value"`
	// Unknown is the reason why an observed value is unknown. Kind is its kind for
	// programs, such as "timeout".
	Unknown string `yaml:"unknown,omitempty"`
	Kind    string `yaml:"kind,omitempty"`
	// Skip is the reason why a declared value is not compared.
	Skip string `yaml:"skip,omitempty"`
	// Note, on an observed leaf, says why drift is not corrected: the field cannot change.
	Note string `yaml:"note,omitempty"`
}
