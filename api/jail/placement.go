package jail

import (
	"errors"
	"maps"
	"slices"

	"github.com/tlspu/keel/api/document"
)

// Requests are the CPU and memory that the scheduler of a cluster reserves for a jail.
type Requests struct {
	CPU    CPU    `json:"cpu,omitempty" yaml:"cpu,omitempty"`
	Memory Memory `json:"memory,omitempty" yaml:"memory,omitempty"`
}

// The resources that the scheduler reserves for a jail that declares neither a request nor a limit. If such jails
// reserved nothing, the scheduler would place all of them on one node.
const (
	DefaultCPURequest    CPU    = "0.1"
	DefaultMemoryRequest Memory = "128M"
)

func (Requests) fields() []field {
	return []field{
		{
			Key: "cpu",
			Description: "The cores to reserve, at most the cpu limit. Default: the limit, or if there is no limit, " +
				string(DefaultCPURequest) + ".",
			Since:  1,
			Schema: cpuSchema(),
		},
		{
			Key: "memory",
			Description: "The memory to reserve, at most the memory limit. Default: the limit, " +
				"or if there is no limit, " + string(DefaultMemoryRequest) + ".",
			Since:  1,
			Schema: sizeSchema(),
		},
	}
}

// placement validates the fields that only the scheduler of a cluster reads.
func (sv specValidator) placement(at document.Path, s *Spec) {
	for _, key := range slices.Sorted(maps.Keys(s.NodeSelector)) {
		value := s.NodeSelector[key]
		sv.check(document.Invalid, at.Key("nodeSelector").Key(key), value, CheckLabel(key, value))
	}

	sv.requests(at.Key("resources").Key("requests"), s.Resources)

	for i, volume := range s.Volumes {
		if volume.Group != "" {
			sv.check(BadName, at.Key("volumes").Item(i).Key("group"), volume.Group, CheckName(volume.Group))
		}
	}
}

func (sv specValidator) requests(at document.Path, r Resources) {
	const aboveLimit = "must not be more than the limit"

	if request := r.Requests.CPU; request != "" {
		requested, err := request.Percent()
		sv.check(BadCPU, at.Key("cpu"), string(request), err)

		limit, err := r.CPU.Percent()
		sv.require(err != nil || requested <= limit, at.Key("cpu"), string(request), aboveLimit)
	}

	if request := r.Requests.Memory; request != "" {
		requested, err := request.Bytes()
		sv.check(BadMemory, at.Key("memory"), string(request), err)

		limit, err := r.Memory.Bytes()
		sv.require(err != nil || requested <= limit, at.Key("memory"), string(request), aboveLimit)
	}
}

// The syntax of node labels, as in Kubernetes.
const (
	labelValuePattern = `[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?`
	labelKeyPattern   = `([a-z0-9][a-z0-9.-]{0,252}/)?` + labelValuePattern
)

// CheckLabel checks the key and the value of a node label. The error message has no subject, so the caller should put
// KEY=VALUE in front of it.
func CheckLabel(key, value string) error {
	switch {
	case !matches(labelKeyPattern, key):
		return errors.New("must have a key such as disk or example.net/zone")
	case value != "" && !matches(labelValuePattern, value):
		return errors.New("must have a value of at most 63 letters, digits and -._, " +
			"which begins and ends with a letter or a digit")
	}

	return nil
}

// LabelPairs returns each label as KEY=VALUE, in the order of the keys.
func LabelPairs(labels map[string]string) (pairs []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, key+"="+labels[key])
	}

	return pairs
}

func nodeSelectorSchema() Schema {
	return Schema{
		"type":                 "object",
		"propertyNames":        matching(labelKeyPattern),
		"additionalProperties": matching(`(` + labelValuePattern + `)?`),
	}
}

// ForAgent returns a copy of the spec without the fields that only a control plane uses. Agents never see these fields,
// so using them does not require an upgrade of the nodes.
func (s Spec) ForAgent() Spec {
	s.NodeSelector = nil
	s.Resources.Requests = Requests{}

	s.Volumes = slices.Clone(s.Volumes)
	for i := range s.Volumes {
		s.Volumes[i].Shared = false
		s.Volumes[i].Group = ""
	}

	return s
}
