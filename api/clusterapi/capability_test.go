package clusterapi

import (
	"encoding"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/jail"
)

// updateFields lists what a control plane sends to an agent, by the capability version that
// introduced it. The list of a released version never changes. The fields of specs have
// their version in package jail.
func updateFields() map[int][]string {
	return map[int][]string{1: strings.Fields(`
		Update.interval Update.needReport Update.store Update.assignments Update.servers Update.network
		Update.pendingApproval PendingApproval.reason PendingApproval.fenced
		Position.term Position.revision
		Delta.removed Delta.removedRoutes Delta.removedReplicas
		Assignments.delta Assignments.position Assignments.jails Assignments.ingresses
		Assignment.generation Assignment.recreate Assignment.jail Assignment.withheld
		IngressAssignment.generation IngressAssignment.ingress IngressAssignment.withheld
		IngressAssignment.certificate IngressAssignment.passive IngressAssignment.orderer IngressAssignment.passwords
		Jail.apiVersion Jail.kind Jail.metadata Jail.spec
		Ingress.apiVersion Ingress.kind Ingress.metadata Ingress.spec
		Metadata.name Metadata.labels
		Network.delta Network.hash Network.position Network.clusterCIDR Network.serviceCIDR
		Network.routes Network.services Network.encrypted NodeRoute.address NodeRoute.key
		Endpoints.vip Endpoints.replicas
		Assignments.images Assignment.volumes Endpoints.standby Endpoints.kernel
		Assignments.logins Assignment.secrets BoundSecrets.values BoundSecrets.logins
		Endpoints.otherPorts Endpoints.addresses Endpoints.aliases Port.number Port.udp Delta.addresses
		Assignments.transfers Transfer.step Transfer.volumes Transfer.peer Transfer.jails
		Transfer.epoch Transfer.discardSnapshots Assignments.volumes Assignments.lostHosts VolumeIdentity.id VolumeIdentity.epoch
		VolumeAssignment.node VolumeAssignment.identity VolumeAssignment.startsEmpty VolumeAssignment.repository
		Peer.name Peer.address Peer.key
		Network.groups Group.access Group.addresses Delta.leftGroups Endpoints.access
		Access.application Access.networks Access.internalNetworks Access.allowFrom Access.ingress
	`)}
}

// addFields adds the fields of the structs that a type contains, as TYPE.KEY.
func addFields(t reflect.Type, fields map[string]bool) {
	isSpec := t == reflect.TypeFor[jail.Spec]() || t == reflect.TypeFor[jail.IngressSpec]()
	if isSpec || t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return
	}

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		addFields(t.Elem(), fields)
	case reflect.Struct:
		for i := range t.NumField() {
			key, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
			fields[t.Name()+"."+key] = true
			addFields(t.Field(i).Type, fields)
		}
	default:
	}
}

func TestUpdate_everyFieldHasACapabilityVersion(t *testing.T) {
	unlisted := map[string]bool{}
	addFields(reflect.TypeFor[Update](), unlisted)

	for version, fields := range updateFields() {
		if version > jail.CapabilityVersion {
			t.Errorf("version %d is beyond jail.CapabilityVersion", version)
		}

		for _, field := range fields {
			if !unlisted[field] {
				t.Errorf("%s is gone, but agents of version %d use it", field, version)
			}
			delete(unlisted, field)
		}
	}

	for field := range unlisted {
		t.Errorf("%s is new: increase jail.CapabilityVersion, list it there, and withhold it from older agents", field)
	}
}

func TestUpdate_dropsNoUnknownField(t *testing.T) {
	var update Update
	err := json.Unmarshal([]byte(`{"assignments": {
		"jails": {
			"new": {"jail": {"spec": {"env": [{"name": "A", "from": "hunter2"}]}}, "generation": 7},
			"old": {"jail": {"spec": {"image": "base/app"}}, "generation": 8}
		},
		"ingresses": {"site": {"ingress": {"spec": {"timeout": 5}}, "generation": 9}}
	}}`), &update)
	if err != nil {
		t.Fatal(err)
	}

	tooOld := func(field string) string { return (&UnknownFieldError{Field: field}).Error() }
	want := &Assignments{
		Jails: map[string]Assignment{
			"new": {Generation: 7, Withheld: tooOld("from")},
			"old": {Generation: 8, Jail: &jail.Jail{Spec: jail.Spec{Image: "base/app"}}},
		},
		Ingresses: map[string]IngressAssignment{"site": {Generation: 9, Withheld: tooOld("timeout")}},
	}
	if !reflect.DeepEqual(update.Assignments, want) {
		t.Errorf("got %+v", update.Assignments)
	}

	err = json.Unmarshal([]byte(`{"network": {"services": {"web": {"protocol": "UDP"}}}}`), new(Update))
	if unknown, ok := errors.AsType[*UnknownFieldError](err); !ok || unknown.Field != "protocol" {
		t.Errorf("an unknown field of the network: %v", err)
	}

	err = json.Unmarshal([]byte(`{"assignments": {"jails": {"app": {"generation": "seven"}}}}`), new(Update))
	if !errors.As(err, new(*json.UnmarshalTypeError)) {
		t.Errorf("a malformed assignment: %v", err)
	}
}
