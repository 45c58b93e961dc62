package jail

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/tlspu/keel/api/document"
)

// A ServicePort is a port of a Service. The Service and each of its replicas listen on the same port number.
type ServicePort struct {
	Port     int    `json:"port" yaml:"port"`
	Protocol string `json:"protocol,omitempty" yaml:"protocol,omitempty"`
}

func (ServicePort) fields() []field {
	return []field{
		{
			Key:         "port",
			Description: "The port of the Service and of each jail.",
			Schema:      allOf(portSchema(), Schema{"not": Schema{"enum": reservedPorts()}}),
		},
		{
			Key:         "protocol",
			Description: "TCP or UDP. UDP always uses the dataPath Kernel.",
			Default:     "TCP",
			Schema:      Schema{"enum": []string{"TCP", "UDP"}},
		},
	}
}

// IsUDP reports whether the protocol is UDP.
func (p ServicePort) IsUDP() bool { return p.Protocol == "UDP" }

// String formats the port as 80/TCP.
func (p ServicePort) String() string {
	return fmt.Sprintf("%d/%s", p.Port, cmp.Or(p.Protocol, "TCP"))
}

// AllPorts returns the ports of the Service, whether they are declared in Port or in Ports. The result is empty for a
// Service without ports.
func (s *ServiceSpec) AllPorts() []ServicePort {
	if s.Port != 0 {
		return []ServicePort{{Port: s.Port}}
	}

	return s.Ports
}

// TCPPorts returns the numbers of the TCP ports, in the declared order.
func (s *ServiceSpec) TCPPorts() (numbers []int) {
	for _, port := range s.AllPorts() {
		if !port.IsUDP() {
			numbers = append(numbers, port.Port)
		}
	}

	return numbers
}

// MainPort returns the first TCP port, or 0 if there is none. Keel uses this port to check whether a replica works.
func (s *ServiceSpec) MainPort() int {
	if s.Port != 0 {
		return s.Port
	}

	return cmp.Or(s.TCPPorts()...)
}

// CheckBackendPort returns an error unless port is one of the Service's TCP ports, which an Ingress can use as a
// backend. The name of the Service is only used in the error message.
func (s *ServiceSpec) CheckBackendPort(service string, port int) error {
	ports := s.TCPPorts()
	switch {
	case slices.Contains(ports, port):
		return nil
	case len(ports) == 1:
		return fmt.Errorf("service %s has port %d, not %d: correct the backend", service, ports[0], port)
	default:
		return fmt.Errorf("service %s has no TCP port %d: add it to its ports, or correct the backend", service, port)
	}
}

const maxServicePorts = 100

// reservedPorts returns the port numbers that a Service must not declare. Keel uses these ports of
// the Service's virtual IP to connect an Ingress directly to the replicas, without the node's
// proxy.
func reservedPorts() []int { return []int{7626, 7627} }

func (sv serviceValidator) servicePorts(at document.Path, s *ServiceSpec) {
	if s.Port != 0 {
		sv.port(at.Key("port"), s.Port)
		sv.require(len(s.Ports) == 0, at.Key("port"), "",
			"does not apply together with ports: move this port into the ports list")
	}

	if len(s.Ports) > maxServicePorts {
		sv.fail(BadPort, at.Key("ports"), "", fmt.Sprintf(
			"has more than %d ports: to make all ports of the replicas reachable, declare no ports", maxServicePorts))

		return
	}

	for i, port := range s.Ports {
		sv.servicePort(at.Key("ports").Item(i), port, s.Ports[:i])
	}
}

func (sv serviceValidator) servicePort(at document.Path, p ServicePort, earlier []ServicePort) {
	number := strconv.Itoa(p.Port)

	sv.port(at.Key("port"), p.Port)
	sv.require(!slices.Contains(reservedPorts(), p.Port), at.Key("port"), number, "is reserved for Ingresses")

	validProtocol := p.Protocol == "" || p.Protocol == "TCP" || p.IsUDP()
	sv.require(validProtocol, at.Key("protocol"), p.Protocol, "must be TCP or UDP")

	repeated := slices.ContainsFunc(earlier, func(other ServicePort) bool {
		return other.String() == p.String()
	})

	sv.require(!repeated, at.Key("port"), number, "is declared twice")
}
