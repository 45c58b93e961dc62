// Package facts collects information about a node, for use in templates and node selectors. [Facts] holds the values,
// which come from the host ([FromHost]), the Kubernetes API server ([Facts.SetNode]) and an optional file ([Parse]).
// Package nodeconfig and the node agent collect the facts, and package template looks them up.
//
// Looking up an unknown fact returns a [MissingError]. The package never guesses a default.
package facts

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Facts describes a node. An empty field can mean two things. If Unavailable gives a reason for the field, its value is
// unknown. Otherwise the node is known to have no such value, and the fact is called unset.
type Facts struct {
	Node    Node    `json:"node"`
	OS      OS      `json:"os"`
	Kernel  Kernel  `json:"kernel"`
	Cluster Cluster `json:"cluster"`
	// Vars are the free variables of the facts file. A variable that the file omits is unset.
	Vars map[string]string `json:"vars"`

	// Unavailable maps a fact ("Node.Name") or a group of facts ("Node") to the reason why it is unknown. The entry for
	// a fact takes precedence over the entry for its group. An empty reason means that the fact is unset.
	Unavailable map[string]string `json:"-"`
}

// Vars is the name of Facts.Vars in templates and in Lookup.
const Vars = "Vars"

// Node holds the facts from the Node object of the Kubernetes API.
type Node struct {
	Name             string            `json:"name"`
	InternalIP       string            `json:"internalIP"`
	ExternalIP       string            `json:"externalIP"`
	Hostname         string            `json:"hostname"`
	Addresses        []Address         `json:"addresses"`
	Labels           map[string]string `json:"labels"`
	Annotations      map[string]string `json:"annotations"`
	Taints           []Taint           `json:"taints"`
	PodCIDRs         []string          `json:"podCIDRs"`
	Conditions       map[string]string `json:"conditions"` // status by type, such as "Ready": "True"
	Capacity         map[string]string `json:"capacity"`
	Allocatable      map[string]string `json:"allocatable"`
	KubeletVersion   string            `json:"kubeletVersion"`
	ContainerRuntime string            `json:"containerRuntime"`
	MachineID        string            `json:"machineID"`
	BootID           string            `json:"bootID"`
	SystemUUID       string            `json:"systemUUID"`
	ProviderID       string            `json:"providerID"`
	Architecture     string            `json:"architecture"`
}

// Address is one address of a node.
type Address struct {
	Type    string `json:"type"`
	Address string `json:"address"`
}

// Taint is one taint of a node.
type Taint struct {
	Key    string `json:"key"`
	Value  string `json:"value,omitempty"`
	Effect string `json:"effect"`
}

// OS holds the facts from the os-release file. The release tag of each field names the variable in that file.
type OS struct {
	ID              string `json:"id" release:"ID"`
	IDLike          string `json:"idLike" release:"ID_LIKE"` // space-separated IDs
	VersionID       string `json:"versionID" release:"VERSION_ID"`
	VersionCodename string `json:"versionCodename" release:"VERSION_CODENAME"`
	Name            string `json:"name" release:"NAME"`
	PrettyName      string `json:"prettyName" release:"PRETTY_NAME"`
}

// Kernel describes the running kernel.
type Kernel struct {
	Release string `json:"release"`
}

// Cluster holds the facts that the API server provides about the cluster.
type Cluster struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Platform string `json:"platform"`
	Version  string `json:"version"`
	Server   string `json:"server"`
}

// Names returns the template names of all facts, such as "Node.Name".
func Names() []string {
	var names []string
	each(&Facts{}, func(group, field reflect.StructField, _ reflect.Value) {
		names = append(names, group.Name+"."+field.Name)
	})

	return names
}

// each calls the given function once for every fact. The function receives the struct field of the fact's group (such
// as Node), the struct field of the fact (such as Name), and the value.
func each(f *Facts, do func(group, field reflect.StructField, value reflect.Value)) {
	all := reflect.ValueOf(f).Elem()
	for i := range all.NumField() {
		group := all.Type().Field(i)
		if group.Type.Kind() != reflect.Struct {
			continue
		}

		for j := range group.Type.NumField() {
			do(group, group.Type.Field(j), all.Field(i).Field(j))
		}
	}
}

// MissingError is returned for a fact that is unknown or unset.
type MissingError struct {
	Fact   string // "Node.Name"
	Reason string // empty if the fact is known to be unset
}

func (m *MissingError) Error() string {
	if m.Reason == "" {
		return "." + m.Fact + ": not set on this node"
	}
	return "." + m.Fact + " is not known: " + m.Reason
}

// Lookup returns a copy of a fact such as "Node.Name". The result is a string, map[string]string, []string, []Address
// or []Taint. Lookup returns a *MissingError if the fact is unknown or is an unset string. Unset lists and maps, and an
// unset OS.IDLike, are returned as empty values instead.
func (f *Facts) Lookup(fact string) (any, error) {
	if fact == Vars {
		return clone(f.Vars), nil
	}

	group, field, _ := strings.Cut(fact, ".")
	of := reflect.ValueOf(f).Elem().FieldByName(group)
	if !of.IsValid() || of.Kind() != reflect.Struct {
		return nil, Unknown(fact)
	}

	value := of.FieldByName(field)
	if !value.IsValid() {
		return nil, Unknown(fact)
	}

	reason := f.reason(fact)
	neverEmpty := value.Kind() == reflect.String && fact != "OS.IDLike"
	if empty(value) && (reason != "" || neverEmpty) {
		return nil, &MissingError{Fact: fact, Reason: reason}
	}

	switch v := value.Interface().(type) {
	case map[string]string:
		return clone(v), nil
	case []Address:
		return slices.Clone(v), nil
	case []Taint:
		return slices.Clone(v), nil
	case []string:
		return append([]string{}, v...), nil
	default:
		return v, nil
	}
}

// Unknown returns the error for a name that is not the name of any fact. It suggests a similar name if there is one.
func Unknown(fact string) error {
	if near := document.Nearest(fact, Names()); near != "" {
		return fmt.Errorf("unknown fact .%s (did you mean .%s?)", fact, near)
	}
	return fmt.Errorf("unknown fact .%s: keel node facts lists all of them", fact)
}

func empty(field reflect.Value) bool {
	return field.Len() == 0
}

// reason returns why an empty fact is unknown, or "" if the fact is known to be unset.
func (f *Facts) reason(fact string) string {
	reason, ok := f.Unavailable[fact]
	if !ok {
		group, _, _ := strings.Cut(fact, ".")
		reason = f.Unavailable[group]
	}

	return reason
}

// clone returns a copy of m that is not nil.
func clone(m map[string]string) map[string]string {
	c := make(map[string]string, len(m))
	maps.Copy(c, m)
	return c
}

// Add fills in the facts that are still empty from another set of facts. If the two sets have different values for a
// fact, the existing value is kept. Add returns the names of those facts.
func (f *Facts) Add(given Facts) (overridden []string) {
	if f.Vars == nil {
		f.Vars = given.Vars
	}

	from := reflect.ValueOf(&given).Elem()
	each(f, func(group, field reflect.StructField, value reflect.Value) {
		fact := group.Name + "." + field.Name
		other := from.FieldByName(group.Name).FieldByName(field.Name)
		switch {
		case !empty(other) && empty(value):
			value.Set(other)
		case !empty(other):
			if !reflect.DeepEqual(value.Interface(), other.Interface()) {
				overridden = append(overridden, fact)
			}
		case empty(value) && f.reason(fact) != "" && given.reason(fact) != notGiven:
			f.note(fact, given.reason(fact))
		}
	})

	return overridden
}

// note records why a fact or a group of facts is unknown. The reason only applies while the fact is empty. An empty
// reason records that the fact is known to be unset.
func (f *Facts) note(what, why string) {
	if f.Unavailable == nil {
		f.Unavailable = map[string]string{}
	}

	f.Unavailable[what] = why
}
