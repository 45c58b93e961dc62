// Package jail defines documents of the kinds Jail, Service and Ingress, and their rules.
// It does not access a machine.
package jail

import "github.com/tlspu/keel/api/document"

// Valid values of apiVersion and kind.
const (
	APIVersion  = "keel/v1"
	Kind        = "Jail"
	ServiceKind = "Service"
	IngressKind = "Ingress"
)

// A Jail is a document of kind Jail. Fields with omitempty are optional in a document,
// all others are required.
type Jail struct {
	APIVersion string   `json:"apiVersion" yaml:"apiVersion"`
	Kind       string   `json:"kind" yaml:"kind"`
	Metadata   Metadata `json:"metadata" yaml:"metadata"`
	Spec       Spec     `json:"spec" yaml:"spec"`
}

// Metadata identifies a document. The name never changes.
type Metadata struct {
	Name   string            `json:"name" yaml:"name"`
	Labels map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
}

// Spec is the declared state of a jail. Fields that a Kubernetes container also has use
// its names and meaning.
type Spec struct {
	Image           string            `json:"image" yaml:"image"`
	Command         []string          `json:"command,omitempty" yaml:"command,omitempty"`
	Args            []string          `json:"args,omitempty" yaml:"args,omitempty"`
	Env             []EnvVar          `json:"env,omitempty" yaml:"env,omitempty"`
	User            string            `json:"user,omitempty" yaml:"user,omitempty"`
	WorkingDir      string            `json:"workingDir,omitempty" yaml:"workingDir,omitempty"`
	Files           []File            `json:"files,omitempty" yaml:"files,omitempty"`
	Network         Network           `json:"network,omitempty,omitzero" yaml:"network,omitempty"`
	Ports           []Port            `json:"ports,omitempty" yaml:"ports,omitempty"`
	DNSConfig       *DNSConfig        `json:"dnsConfig,omitempty" yaml:"dnsConfig,omitempty"`
	Resources       Resources         `json:"resources" yaml:"resources"`
	RestartPolicy   RestartPolicy     `json:"restartPolicy" yaml:"restartPolicy"`
	StopGracePeriod Period            `json:"stopGracePeriod,omitempty" yaml:"stopGracePeriod,omitempty"`
	Volumes         []Volume          `json:"volumes,omitempty" yaml:"volumes,omitempty"`
	Parameters      map[string]string `json:"parameters,omitempty" yaml:"parameters,omitempty"`
	ReadinessProbe  *Probe            `json:"readinessProbe,omitempty" yaml:"readinessProbe,omitempty"`
	LivenessProbe   *Probe            `json:"livenessProbe,omitempty" yaml:"livenessProbe,omitempty"`

	ReplicateTo document.Refused `json:"-" yaml:"replicateTo,omitempty" refuse:"this version does not replicate volumes; remove it"`
	Generation  document.Refused `json:"-" yaml:"generation,omitempty" refuse:"only a control plane sets the generation; remove it"`
}

// DefaultBridge is the bridge of a jail that does not name one.
const DefaultBridge = "keel0"

// Network is a jail's own network stack on a bridge of the host. The agent assigns an
// address if there is none.
type Network struct {
	VNET    *bool  `json:"vnet,omitempty" yaml:"vnet,omitempty"`
	Bridge  string `json:"bridge,omitempty" yaml:"bridge,omitempty"`
	Address string `json:"address,omitempty" yaml:"address,omitempty"`
}

// Resources are the limits of the whole jail.
type Resources struct {
	CPU              CPU    `json:"cpu" yaml:"cpu"`
	Memory           Memory `json:"memory" yaml:"memory"`
	PIDs             int64  `json:"pids,omitempty" yaml:"pids,omitempty"`
	EphemeralStorage Memory `json:"ephemeral-storage,omitempty" yaml:"ephemeral-storage,omitempty"`
}

// Limits of a jail that does not declare them, and the lowest memory limit.
const (
	DefaultPIDs                    = 4096
	DefaultEphemeralStorage Memory = "16G"
	minMemory                      = 8 << 20
)

// A RestartPolicy determines what happens when a jail's command exits.
type RestartPolicy string

// Always restarts it. OnFailure restarts it unless its exit status is known to be 0.
// Never does not restart it. A command that has finished stays finished after a reboot.
const (
	Always    RestartPolicy = "Always"
	OnFailure RestartPolicy = "OnFailure"
	Never     RestartPolicy = "Never"
)

// A Volume is storage that outlives the jail. Its name is valid on the whole node: two
// jails with the same volume name share it. With HostPath it is a directory of the host.
type Volume struct {
	Name      string `json:"name" yaml:"name"`
	MountPath string `json:"mountPath" yaml:"mountPath"`
	Size      Memory `json:"size,omitempty" yaml:"size,omitempty"`
	HostPath  string `json:"hostPath,omitempty" yaml:"hostPath,omitempty"`
	ReadOnly  bool   `json:"readOnly,omitempty" yaml:"readOnly,omitempty"`
}

// Read decodes and validates a document of kind Jail. The error joins all problems in
// line order; each is a document.Problem with path, line and value.
func Read(v *document.Value) (*Jail, error) {
	j, err := read[Jail](v)
	if err != nil {
		return nil, err
	}
	var c validator
	// Not part of Validate, which the agent's own jail must pass.
	if j.Metadata.Name == IngressJail {
		c.fail(BadName, document.Path{"metadata", "name"}, IngressJail, "is reserved for the jail that serves Ingresses: choose another name")
	}
	// Not part of Validate, so that records from before this rule stay readable.
	if bytes, _ := j.Spec.Resources.Memory.Bytes(); bytes < minMemory {
		c.fail(BadMemory, document.Path{"spec", "resources", "memory"}, string(j.Spec.Resources.Memory), "must be at least 8M; a number without a unit means bytes")
	}
	if len(c.problems) > 0 {
		return nil, v.Locate(nil, c.problems).Err()
	}
	return j, nil
}

func read[T any, P interface {
	*T
	Validate() document.Problems
}](v *document.Value) (P, error) {
	into := P(new(T))
	problems := document.Decoder{}.Decode(v, into)
	if err := v.Locate(problems, into.Validate()).Err(); err != nil {
		return nil, err
	}
	return into, nil
}
