// Package jail defines the documents that describe jails and related objects: [Jail], [Service], [Ingress] and
// [Secret]. It decodes and validates these documents, generates their JSON Schemas, and decides whether a change to a
// [Spec] restarts or recreates a jail.
//
// The command line, the jail agent and the control plane all use this package, so they apply the same rules. The
// package never accesses a machine.
package jail

import "github.com/tlspu/keel/api/document"

// Valid values of apiVersion and kind.
const (
	APIVersion  = "keel/v1"
	Kind        = "Jail"
	ServiceKind = "Service"
	IngressKind = "Ingress"
	SecretKind  = "Secret"
)

// A Jail is a document of kind Jail, which declares one isolated workload. Fields that are tagged omitempty are
// optional in a document, and all other fields are required.
type Jail struct {
	APIVersion string   `json:"apiVersion" yaml:"apiVersion"`
	Kind       string   `json:"kind" yaml:"kind"`
	Metadata   Metadata `json:"metadata" yaml:"metadata"`
	Spec       Spec     `json:"spec" yaml:"spec"`
}

func (Jail) fields() []field {
	return documentFields(Kind, "An isolated workload on a FreeBSD or Linux host.")
}

// documentFields describes the top-level fields of a document. The last argument is the description of the field
// "spec".
func documentFields(kind, spec string) []field {
	return append(headFields(kind), field{Key: "spec", Description: spec})
}

// headFields describes the fields that all kinds share.
func headFields(kind string) []field {
	return []field{
		{
			Key:         "apiVersion",
			Description: "Always " + APIVersion + ".",
			Schema:      Schema{"const": APIVersion},
		},
		{
			Key:         "kind",
			Description: "Always " + kind + ".",
			Schema:      Schema{"const": kind},
		},
		{
			Key:         "metadata",
			Description: "Identifies the document.",
		},
	}
}

// Metadata identifies a document. The name never changes.
type Metadata struct {
	Name   string            `json:"name" yaml:"name"`
	Labels map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
}

func (Metadata) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "1 to 63 lower case letters, digits and hyphens. It never changes.",
			Schema:      matching(labelPattern),
		},
		{
			Key:         "labels",
			Description: "Keys and values that are stored and returned. Keys that begin with keel.tlspu.io/ are reserved.",
		},
	}
}

// Read decodes and validates a document of kind Jail. The returned error joins all problems in the order of their
// lines. Each problem is a document.Problem with a path, a line and a value.
func Read(v *document.Value) (*Jail, error) {
	j, err := read[Jail](v)
	if err != nil {
		return nil, err
	}

	var c validator

	// This check is not part of Validate, because the agent's own ingress jail must pass Validate.
	if j.Metadata.Name == IngressJail {
		c.fail(BadName, document.Path{"metadata", "name"}, IngressJail,
			"is reserved for the jail that serves Ingresses: choose another name")
	}

	specValidator{&c}.newWorkload(document.Path{"spec"}, &j.Spec, v.Get("spec"))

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
	if err := v.Locate(problems, append(into.Validate(), reservedLabels(v)...)).Err(); err != nil {
		return nil, err
	}

	return into, nil
}
