package jail

import (
	"cmp"
	"slices"

	"github.com/tlspu/keel/api/document"
)

// A Dependency is another jail or Service that must have reached a condition before a new or changed
// jail starts.
type Dependency struct {
	Name      string    `json:"name" yaml:"name"`
	Condition Condition `json:"condition,omitempty" yaml:"condition,omitempty"`
}

// A Condition is the state that a [Dependency] waits for, such as being ready.
type Condition string

// The conditions. They correspond to service_started, service_healthy and service_completed_successfully in Compose.
const (
	Started   Condition = "Started"
	Ready     Condition = "Ready"
	Completed Condition = "Completed"
)

func conditions() []Condition { return []Condition{Started, Ready, Completed} }

// Awaits returns the condition that the dependency must reach. The default is Ready.
func (d Dependency) Awaits() Condition { return cmp.Or(d.Condition, Ready) }

func (Dependency) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "The name of a jail on the same host. In a cluster, the name of a Service or a Jail.",
			Since:       1,
			Schema:      matching(labelPattern),
		},
		{
			Key: "condition",
			Description: "The state to wait for: Started, Ready or Completed. Completed means that the command has " +
				"exited with status 0 and is not restarted.",
			Since:   1,
			Default: Ready,
			Schema:  Schema{"enum": conditions()},
		},
	}
}

func (sv specValidator) dependencies(list document.Path, all []Dependency) {
	for i, dependency := range all {
		at := list.Item(i)
		sv.check(BadName, at.Key("name"), dependency.Name, CheckName(dependency.Name))

		repeated := slices.ContainsFunc(all[:i], func(other Dependency) bool {
			return other.Name == dependency.Name
		})

		sv.require(!repeated, at.Key("name"), dependency.Name, "is declared twice")

		known := slices.Contains(conditions(), dependency.Awaits())
		sv.require(known, at.Key("condition"), string(dependency.Condition), "must be Started, Ready or Completed")
	}
}

// FindCycle checks whether the named workload would wait for itself if it had the given dependencies. It returns the
// cycle as a chain that begins and ends with that workload, such as [web db web], or nil if there is none. The callback
// must return the dependencies of any other workload.
func FindCycle(name string, dependencies []Dependency, dependenciesOf func(name string) []Dependency) []string {
	visited := map[string]bool{}

	var visit func(dependencies []Dependency, path []string) []string
	visit = func(dependencies []Dependency, path []string) []string {
		for _, dependency := range dependencies {
			chain := append(slices.Clip(path), dependency.Name)
			if dependency.Name == name {
				return chain
			}

			if visited[dependency.Name] {
				continue
			}

			visited[dependency.Name] = true
			if cycle := visit(dependenciesOf(dependency.Name), chain); cycle != nil {
				return cycle
			}
		}

		return nil
	}

	return visit(dependencies, []string{name})
}
