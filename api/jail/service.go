package jail

import (
	"fmt"

	"github.com/tlspu/keel/api/document"
)

// A Service is a document of kind Service: several jails with the same template behind
// one address. Fields are required as in a Jail.
type Service struct {
	APIVersion string      `json:"apiVersion" yaml:"apiVersion"`
	Kind       string      `json:"kind" yaml:"kind"`
	Metadata   Metadata    `json:"metadata" yaml:"metadata"`
	Spec       ServiceSpec `json:"spec" yaml:"spec"`
}

// ServiceSpec is the declared state of a service.
type ServiceSpec struct {
	Replicas int      `json:"replicas" yaml:"replicas"`
	Port     int      `json:"port" yaml:"port"`
	Template Template `json:"template" yaml:"template"`
}

// A Template is the spec of each replica, without its address.
type Template struct {
	Image           string          `json:"image" yaml:"image"`
	Command         []string        `json:"command" yaml:"command"`
	Network         TemplateNetwork `json:"network" yaml:"network"`
	Resources       Resources       `json:"resources" yaml:"resources"`
	RestartPolicy   RestartPolicy   `json:"restartPolicy" yaml:"restartPolicy"`
	StopGracePeriod Period          `json:"stopGracePeriod,omitempty" yaml:"stopGracePeriod,omitempty"`
	Volumes         []Volume        `json:"volumes,omitempty" yaml:"volumes,omitempty"`
}

// TemplateNetwork is the network of each replica.
type TemplateNetwork struct {
	VNET    bool             `json:"vnet" yaml:"vnet"`
	Bridge  string           `json:"bridge" yaml:"bridge"`
	Address document.Refused `json:"-" yaml:"address,omitempty" refuse:"each replica gets an address of its node; remove it"`
}

// ReadService decodes and validates a document of kind Service, as Read does.
func ReadService(v *document.Value) (*Service, error) { return read[Service](v) }

// Replicas are named NAME-0 to NAME-9999, and their volumes NAME-0-VOLUME.
const (
	maxReplicas = 10000
	replicaName = len("-9999")
)

// Validate returns all problems of a service from any source.
func (s *Service) Validate() document.Problems {
	c := &validator{}
	c.head(s.APIVersion, s.Kind, ServiceKind, s.Metadata)
	name, at := s.Metadata.Name, document.Path{"spec"}
	fits := len(name) <= maxName-replicaName
	if !fits && len(name) <= maxName {
		c.fail(BadName, document.Path{"metadata", "name"}, name, fmt.Sprintf("is longer than %d characters, and a replica's name has %d more", maxName-replicaName, replicaName))
	}
	if s.Spec.Replicas < 0 || s.Spec.Replicas > maxReplicas {
		c.fail(BadReplicas, at.Key("replicas"), fmt.Sprint(s.Spec.Replicas), fmt.Sprintf("must be from 0 to %d", maxReplicas))
	}
	c.port(at.Key("port"), s.Spec.Port)
	t := &s.Spec.Template
	at = at.Key("template")
	c.workload(at, &Spec{
		Image: t.Image, Command: t.Command, Network: Network{VNET: &t.Network.VNET, Bridge: t.Network.Bridge}, Resources: t.Resources,
		RestartPolicy: t.RestartPolicy, StopGracePeriod: t.StopGracePeriod, Volumes: t.Volumes,
	})
	for i, v := range t.Volumes {
		if full := len(name) + replicaName + len("-") + len(v.Name); fits && len(v.Name) <= maxName && full > maxName {
			c.fail(BadName, at.Key("volumes").Item(i).Key("name"), v.Name,
				fmt.Sprintf("is too long: the volume of a replica, %s-9999-%s, would have more than %d characters", name, v.Name, maxName))
		}
	}
	return c.problems
}

func (c *validator) port(at document.Path, port int) {
	if port < 1 || port > 65535 {
		c.fail(BadPort, at, fmt.Sprint(port), "must be from 1 to 65535")
	}
}
