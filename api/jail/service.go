package jail

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
)

// A Service is a document of kind Service. It declares several jails that are created from one template, and are
// reachable at one address. As in a [Jail], fields without omitempty are required.
type Service struct {
	APIVersion string      `json:"apiVersion" yaml:"apiVersion"`
	Kind       string      `json:"kind" yaml:"kind"`
	Metadata   Metadata    `json:"metadata" yaml:"metadata"`
	Spec       ServiceSpec `json:"spec" yaml:"spec"`
}

func (Service) fields() []field {
	return documentFields(ServiceKind,
		"Several jails with the same template behind one address. It needs a jail cluster.")
}

// ServiceSpec is the declared state of a service.
type ServiceSpec struct {
	Replicas int           `json:"replicas" yaml:"replicas"`
	Port     int           `json:"port,omitempty" yaml:"port,omitempty"`
	Ports    []ServicePort `json:"ports,omitempty" yaml:"ports,omitempty"`
	Template Template      `json:"template" yaml:"template"`
	// UpdateStrategy is RollingUpdate, or empty if the template must not change.
	UpdateStrategy string `json:"updateStrategy,omitempty" yaml:"updateStrategy,omitempty"`
	// UpdateOrder is StartFirst or StopFirst. If it is empty, the order is StopFirst for a template with a writable
	// volume, and otherwise StartFirst.
	UpdateOrder string `json:"updateOrder,omitempty" yaml:"updateOrder,omitempty"`

	MinReadySeconds         *int `json:"minReadySeconds,omitempty" yaml:"minReadySeconds,omitempty"`
	ProgressDeadlineSeconds int  `json:"progressDeadlineSeconds,omitempty" yaml:"progressDeadlineSeconds,omitempty"`

	UpdateHTTPGet *HTTPGetAction `json:"updateHTTPGet,omitempty" yaml:"updateHTTPGet,omitempty"`

	// DataPath is Relay or Kernel. The default is Relay.
	DataPath string `json:"dataPath,omitempty" yaml:"dataPath,omitempty"`
}

// The values of DataPath, which says how a connection to the address of a service is forwarded to a replica.
const (
	Relay  = "Relay"
	Kernel = "Kernel"
)

// The defaults and limits of an update, in seconds.
const (
	DefaultMinReadySeconds         = 10
	DefaultProgressDeadlineSeconds = 120

	maxSeconds = 86400
)

// MinReady returns how long a new replica must remain ready before the update continues.
func (s *ServiceSpec) MinReady() time.Duration {
	if s.MinReadySeconds == nil {
		return DefaultMinReadySeconds * time.Second
	}

	return time.Duration(*s.MinReadySeconds) * time.Second
}

// ProgressDeadline returns how long an update waits for a replica to become ready.
func (s *ServiceSpec) ProgressDeadline() time.Duration {
	return time.Duration(cmp.Or(s.ProgressDeadlineSeconds, DefaultProgressDeadlineSeconds)) * time.Second
}

func (ServiceSpec) fields() []field {
	return []field{
		{
			Key:         "replicas",
			Description: "The number of jails, from 0 to 10000.",
			Schema:      integer(0, maxReplicas),
		},
		{
			Key:         "port",
			Description: "The TCP port on which the Service and each of its jails listen.",
			Schema:      portSchema(),
		},
		{
			Key: "ports",
			Description: "Instead of port: up to 100 ports. Without any port, the " +
				"Service's name resolves to the addresses of its replicas.",
		},
		{
			Key: "template",
			Description: "The spec of each jail. The template must not set an address, because each jail gets one " +
				"from its node. Without a readinessProbe, a jail is ready while the Service's first TCP port accepts " +
				"connections.",
			Template: true,
		},
		{
			Key: "updateStrategy",
			Description: "RollingUpdate allows changes to the template and to the first TCP port. " +
				"Without RollingUpdate, Keel refuses such changes.",
			Schema: Schema{"const": RollingUpdate},
		},
		{
			Key: "updateOrder",
			Description: "StartFirst or StopFirst. Default: StopFirst with a writable volume, and otherwise StartFirst. " +
				"Replicas with volumes of their own always stop first.",
			Schema: Schema{"enum": []string{StartFirst, StopFirst}},
		},
		{
			Key: "minReadySeconds",
			Description: "How long a new replica must stay ready, without a restart, before the next one is replaced " +
				"and before keel apply --wait succeeds. During that time, the replica's probes run every second.",
			Default: DefaultMinReadySeconds,
			Schema:  integer(0, maxSeconds),
		},
		{
			Key: "progressDeadlineSeconds",
			Description: "How long an update waits for a new replica to become ready before it fails. The time " +
				"to pull an image does not count.",
			Default: DefaultProgressDeadlineSeconds,
			Schema:  integer(0, maxSeconds),
		},
		{
			Key: "updateHTTPGet",
			Description: "An HTTP request that new replicas must answer, unless the template has a readiness probe. " +
				"Default: a request for the page of the Service's Ingress, if it has one.",
		},
		{
			Key: "dataPath",
			Description: "Relay tries another replica if one does not accept a connection. Kernel is faster and " +
				"keeps the client's address, but a connection fails if its replica has just failed.",
			Default: Relay,
			Schema:  Schema{"enum": []string{Relay, Kernel}},
		},
	}
}

// RollingUpdate is the UpdateStrategy that replaces replicas one at a time when the template changes.
const RollingUpdate = "RollingUpdate"

// The orders of a rolling update. With StartFirst, the new replica starts while the old replica is still running. With
// StopFirst, the new replica starts after the old replica has stopped.
const (
	StartFirst = "StartFirst"
	StopFirst  = "StopFirst"
)

// A Template is the spec of each replica. It must not have an address.
type Template = Spec

// ReadService decodes and validates a document of kind Service, as Read does.
func ReadService(v *document.Value) (*Service, error) {
	s, err := read[Service](v)
	if err != nil {
		return nil, err
	}

	var c validator

	// Reject an explicit "port: 0". To declare a Service without a port, the user must omit the field.
	if port := v.Get("spec").Get("port"); port != nil && !port.IsNull() {
		c.port(document.Path{"spec", "port"}, s.Spec.Port)
	}

	specValidator{&c}.newWorkload(document.Path{"spec", "template"}, &s.Spec.Template, v.Get("spec").Get("template"))

	if len(c.problems) > 0 {
		return nil, v.Locate(nil, c.problems).Err()
	}

	return s, nil
}

// Replicas are named NAME-0 to NAME-9999, and their volumes NAME-0-VOLUME.
const (
	maxReplicas = 10000
	replicaName = len("-9999")
)

// Validate returns all problems of the Service. It also works on a Service that was not read from a document.
func (s *Service) Validate() document.Problems {
	sv := serviceValidator{&validator{}}
	sv.head(s.APIVersion, s.Kind, ServiceKind, s.Metadata)
	name := s.Metadata.Name
	at := document.Path{"spec"}

	fits := len(name) <= maxName-replicaName
	if !fits && len(name) <= maxName {
		sv.fail(
			BadName,
			document.Path{"metadata", "name"},
			name,
			fmt.Sprintf("is longer than %d characters: Keel needs %d more characters for the names of the replicas",
				maxName-replicaName, replicaName),
		)
	}

	networkValidator(sv).accessSize(at.Key("template").Key("network"), s.Access())

	if s.Spec.Replicas < 0 || s.Spec.Replicas > maxReplicas {
		sv.fail(
			BadReplicas,
			at.Key("replicas"),
			fmt.Sprint(s.Spec.Replicas),
			fmt.Sprintf("must be from 0 to %d", maxReplicas),
		)
	}

	sv.servicePorts(at, &s.Spec)

	strategy := s.Spec.UpdateStrategy

	sv.require(
		strategy == "" || strategy == RollingUpdate,
		at.Key("updateStrategy"),
		strategy,
		"must be RollingUpdate, or omitted",
	)

	if s.Spec.MinReadySeconds != nil {
		sv.seconds(at.Key("minReadySeconds"), *s.Spec.MinReadySeconds)
	}

	sv.seconds(at.Key("progressDeadlineSeconds"), s.Spec.ProgressDeadlineSeconds)

	knownOrder := slices.Contains([]string{"", StartFirst, StopFirst}, s.Spec.UpdateOrder)
	sv.require(knownOrder, at.Key("updateOrder"), s.Spec.UpdateOrder, "must be StartFirst or StopFirst")

	if request := s.Spec.UpdateHTTPGet; request != nil {
		specValidator(sv).httpGet(at.Key("updateHTTPGet"), request)
	}

	knownPath := slices.Contains([]string{"", Relay, Kernel}, s.Spec.DataPath)
	sv.require(knownPath, at.Key("dataPath"), s.Spec.DataPath, "must be Relay or Kernel")

	t := &s.Spec.Template
	at = at.Key("template")
	sv.template(at, t)
	sv.sharedTrial(at, &s.Spec)
	specValidator(sv).workload(at, t)

	for i, v := range t.Volumes {
		full := len(name) + replicaName + len("-") + len(v.Name)
		if fits && !v.Shared && len(v.Name) <= maxName && full > maxName {
			sv.fail(BadName, at.Key("volumes").Item(i).Key("name"), v.Name,
				fmt.Sprintf("is too long: the volume of a replica, %s-9999-%s, would have more than %d characters",
					name, v.Name, maxName))
		}
	}

	return sv.problems
}

// serviceValidator checks the rules that apply to a Service, but not to a Jail.
type serviceValidator struct{ *validator }

// template rejects the fields that a Jail may set, but the template of a Service may not.
func (sv serviceValidator) template(at document.Path, t *Template) {
	for path, f := range setFields(*t) {
		if problem := f.NotInTemplate; problem != nil {
			sv.fail(problem.Code, slices.Concat(at, path), "", problem.Reason)
		}
	}
}

func (v *validator) seconds(at document.Path, seconds int) {
	inRange := seconds >= 0 && seconds <= maxSeconds
	v.require(inRange, at, fmt.Sprint(seconds), fmt.Sprintf("must be from 0 to %d", maxSeconds))
}

func (v *validator) port(at document.Path, port int) {
	if port < 1 || port > 65535 {
		v.fail(BadPort, at, fmt.Sprint(port), "must be from 1 to 65535")
	}
}

// Replica returns the Jail document of the replica with the given index. Each replica gets its own volumes, except for
// volumes that are marked as shared. For example, the volume data of replica web-0 is named web-0-data.
func (s *Service) Replica(index int) Jail {
	name := fmt.Sprintf("%s-%d", s.Metadata.Name, index)
	spec := s.Spec.Template
	spec.Volumes = slices.Clone(spec.Volumes)

	for i, v := range spec.Volumes {
		if !v.Shared {
			spec.RenameVolume(i, name+"-"+v.Name)
		}
	}

	metadata := Metadata{Name: name, Labels: s.Metadata.inheritedLabels()}

	return Jail{APIVersion: APIVersion, Kind: Kind, Metadata: metadata, Spec: spec}
}

// SplitReplicaName splits the name of a replica, such as web-0, into the name of the service and the index. The result
// ok is false if the name does not have that form, as with web and web-01. It does not check that the replica exists,
// or that the index is in range.
func SplitReplicaName(name string) (service string, index int, ok bool) {
	dash := strings.LastIndexByte(name, '-')
	suffix := name[dash+1:]

	index, err := strconv.Atoi(suffix)
	if dash <= 0 || err != nil || strconv.Itoa(index) != suffix {
		return "", 0, false
	}

	return name[:dash], index, true
}
