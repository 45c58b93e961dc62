// Package facts collects what is known about a node: from its host, from the API
// server, and from a file of the operator. It also holds the reasons for unknown facts.
// An unknown fact is an error, never a guess.
package facts

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Facts are the facts of a node. An empty field is unknown if Unread has a reason for
// it; otherwise the fact is known to have no value.
type Facts struct {
	Node    Node    `json:"node"`
	OS      OS      `json:"os"`
	Kernel  Kernel  `json:"kernel"`
	Cluster Cluster `json:"cluster"`

	// Unread has the reasons for unknown facts, by field, "Node.Name", or by group,
	// "Node". The field takes precedence, and an empty reason means that the fact has
	// no value.
	Unread map[string]string `json:"-"`
}

// Node has the facts from the Node object of the Kubernetes API.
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

// OS has the facts from os-release, with the names of its variables.
type OS struct {
	ID              string `json:"id" release:"ID"`
	IDLike          string `json:"idLike" release:"ID_LIKE"` // IDs separated by spaces; empty: like no other
	VersionID       string `json:"versionID" release:"VERSION_ID"`
	VersionCodename string `json:"versionCodename" release:"VERSION_CODENAME"`
	Name            string `json:"name" release:"NAME"`
	PrettyName      string `json:"prettyName" release:"PRETTY_NAME"`
}

// Kernel describes the running kernel.
type Kernel struct {
	Release string `json:"release"`
}

// Cluster has the facts that the API server provides about the cluster.
type Cluster struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Platform string `json:"platform"`
	Version  string `json:"version"`
	Server   string `json:"server"`
}

// Names lists the facts in the order of the types, with their names in templates:
// "Node.Name".
func Names() []string {
	var names []string
	each(&Facts{}, func(group, field reflect.StructField, _ reflect.Value) {
		names = append(names, group.Name+"."+field.Name)
	})
	return names
}

// each calls do for every fact with its field.
func each(f *Facts, do func(group, field reflect.StructField, value reflect.Value)) {
	all := reflect.ValueOf(f).Elem()
	for i := range all.NumField() {
		group := all.Type().Field(i)
		for j := 0; group.Type.Kind() == reflect.Struct && j < group.Type.NumField(); j++ {
			do(group, group.Type.Field(j), all.Field(i).Field(j))
		}
	}
}

// A Missing is the error for a fact without a value.
type Missing struct {
	Fact   string // "Node.Name"
	Reason string // why it is unknown; empty: it has no value
}

func (m *Missing) Error() string {
	if m.Reason == "" {
		return "." + m.Fact + ": this node has none"
	}
	return "." + m.Fact + " is not known: " + m.Reason
}

// Lookup returns a fact by name: a string, a map of strings, []string, []Address or
// []Taint. The caller may modify it. The error for a fact without a value is a *Missing. A list, a map and
// OS.IDLike may be empty.
func (f *Facts) Lookup(fact string) (any, error) {
	group, field, _ := strings.Cut(fact, ".")
	of := reflect.ValueOf(f).Elem().FieldByName(group)
	if !of.IsValid() || of.Kind() != reflect.Struct {
		return nil, Unknown(fact)
	}
	value := of.FieldByName(field)
	if !value.IsValid() {
		return nil, Unknown(fact)
	}
	if reason := f.reason(fact); empty(value) && (reason != "" || value.Kind() == reflect.String && fact != "OS.IDLike") {
		return nil, &Missing{Fact: fact, Reason: reason}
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

// Unknown returns the error for the name of a fact that does not exist.
func Unknown(fact string) error {
	if near := document.Nearest(fact, Names()); near != "" {
		return fmt.Errorf("there is no fact .%s (did you mean .%s?)", fact, near)
	}
	return fmt.Errorf("there is no fact .%s: keel facts lists all of them", fact)
}

// empty reports whether a field has no content.
func empty(field reflect.Value) bool {
	return field.Len() == 0 // length of a text, a list or a map
}

// reason returns why an empty fact is unknown.
func (f *Facts) reason(fact string) string {
	reason, ok := f.Unread[fact]
	if !ok {
		group, _, _ := strings.Cut(fact, ".")
		reason = f.Unread[group]
	}
	return reason
}

// clone returns a copy of m that is not nil.
func clone(m map[string]string) map[string]string {
	c := make(map[string]string, len(m))
	maps.Copy(c, m)
	return c
}

// Add sets facts that are unknown in f from given, including those without a value. It
// returns the facts for which f already has a different value, which it keeps.
func (f *Facts) Add(given Facts) (overruled []string) {
	from := reflect.ValueOf(&given).Elem()
	each(f, func(group, field reflect.StructField, value reflect.Value) {
		fact := group.Name + "." + field.Name
		other := from.FieldByName(group.Name).FieldByName(field.Name)
		switch {
		case !empty(other) && empty(value):
			value.Set(other)
		case !empty(other):
			if !reflect.DeepEqual(value.Interface(), other.Interface()) {
				overruled = append(overruled, fact)
			}
		case empty(value) && f.reason(fact) != "" && given.reason(fact) != notGiven:
			f.note(fact, given.reason(fact))
		}
	})
	return overruled
}

// note records why a fact, or a group of facts, is unknown if it is empty. An empty
// reason means that it has no value.
func (f *Facts) note(what, why string) {
	if f.Unread == nil {
		f.Unread = map[string]string{}
	}
	f.Unread[what] = why
}
