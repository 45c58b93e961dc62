// Package jail defines documents of the kinds Jail, Service and Ingress, and their rules.
// It does not access a machine.
package jail

import (
	"fmt"
	"net/netip"

	"github.com/tlspu/keel/api/document"
)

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

// Metadata has the name of a document, which identifies it and never changes.
type Metadata struct {
	Name string `json:"name" yaml:"name"`
}

// Spec is the declared state of a jail.
type Spec struct {
	Image         string        `json:"image" yaml:"image"`
	Command       []string      `json:"command" yaml:"command"`
	Network       Network       `json:"network" yaml:"network"`
	Resources     Resources     `json:"resources" yaml:"resources"`
	RestartPolicy RestartPolicy `json:"restartPolicy" yaml:"restartPolicy"`
	// StopGracePeriod is the time for the command to end after SIGTERM.
	StopGracePeriod Period   `json:"stopGracePeriod,omitempty" yaml:"stopGracePeriod,omitempty"`
	Volumes         []Volume `json:"volumes,omitempty" yaml:"volumes,omitempty"`

	ReplicateTo document.Refused `json:"-" yaml:"replicateTo,omitempty" refuse:"this version does not replicate volumes; remove it"`
	Generation  document.Refused `json:"-" yaml:"generation,omitempty" refuse:"only a control plane sets the generation; remove it"`
}

// Network is a jail's own network stack on a bridge of the host.
type Network struct {
	VNET    bool   `json:"vnet" yaml:"vnet"`
	Bridge  string `json:"bridge" yaml:"bridge"`
	Address string `json:"address" yaml:"address"`
}

// Prefix returns the address with its prefix length. It does not fail for a valid
// document.
func (n Network) Prefix() (netip.Prefix, error) {
	p, err := netip.ParsePrefix(n.Address)
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("parse address %q: %w", n.Address, err)
	}
	return p, nil
}

// Resources are the limits of the whole jail.
type Resources struct {
	CPU    CPU    `json:"cpu" yaml:"cpu"`
	Memory Memory `json:"memory" yaml:"memory"`
}

// A RestartPolicy determines what happens when a jail's command exits.
type RestartPolicy string

// Always restarts it. OnFailure restarts it unless its exit status is known to be 0.
// Never does not restart it; but a jail that no longer exists is created again.
const (
	Always    RestartPolicy = "Always"
	OnFailure RestartPolicy = "OnFailure"
	Never     RestartPolicy = "Never"
)

// A Volume is storage that outlives the jail. Its name is valid on the whole node: two
// jails with the same volume name share it.
type Volume struct {
	Name      string `json:"name" yaml:"name"`
	MountPath string `json:"mountPath" yaml:"mountPath"`
	Size      Memory `json:"size" yaml:"size"`
}

// Read decodes and validates a document of kind Jail. The error joins all problems in
// line order; each is a document.Problem with path, line and value.
func Read(v *document.Value) (*Jail, error) { return read[Jail](v) }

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
