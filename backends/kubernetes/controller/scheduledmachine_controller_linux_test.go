package controller

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// machinePath is the path of ScheduledMachines in a namespace.
func machinePath(namespace string) string {
	return "/apis/5spot.finos.org/v1beta1/namespaces/" + namespace + "/scheduledmachines"
}

// machineCRD is a schemaless version of 5-Spot's CRD.
const machineCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: scheduledmachines.5spot.finos.org}
spec:
  group: 5spot.finos.org
  scope: Namespaced
  names: {kind: ScheduledMachine, plural: scheduledmachines, singular: scheduledmachine}
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`

// hasEvent reports whether an object in a namespace has an Event with a reason and a word.
func (e testEnv) hasEvent(namespace, name, reason, word string) bool {
	e.t.Helper()
	var list corev1.EventList
	e.do(http.MethodGet, "/api/v1/namespaces/"+namespace+"/events", nil, &list)
	for _, e := range list.Items {
		if e.InvolvedObject.Name == name && e.Reason == reason && strings.Contains(e.Message, word) {
			return true
		}
	}
	return false
}

// TestScheduledMachines has a management cluster and a workload cluster.
func TestScheduledMachines(t *testing.T) {
	e := newTestEnv(t)
	edge := testEnv{t: t, Server: kubetest.Start(t, kubetest.Options{})}
	namespace := e.Namespace(t, "machines-")
	for _, cluster := range []testEnv{e, edge} { // both have a Node of that name
		cluster.createNode("worker-1", corev1.ConditionTrue, nil)
	}
	edge.createNode("worker-2", corev1.ConditionTrue, nil)
	e.Kubectl(t, "", "-n", namespace, "create", "rolebinding", "keel-controlplane", "--clusterrole=keel-controlplane-machines", "--serviceaccount=keel-system:keel-controlplane")
	e.startManager()

	// 5-Spot is installed later, and the credentials come later still.
	crds := t.TempDir()
	if err := os.WriteFile(filepath.Join(crds, "crd.yaml"), []byte(machineCRD), 0o600); err != nil {
		t.Fatal(err)
	}
	e.InstallCRDs(t, crds)
	machine := func(name, node, source string) {
		t.Helper()
		o := object{"apiVersion": "5spot.finos.org/v1beta1", "kind": "ScheduledMachine", "metadata": object{"name": name}, "spec": object{
			"clusterName": "edge", "priority": "another type than today", "kata": object{"kind": "ConfigMap", "name": source, "namespace": "default"},
		}}
		e.do(http.MethodPost, machinePath(namespace), o, nil)
		e.do(http.MethodPatch, machinePath(namespace)+"/"+name+"/status", object{"status": object{
			"phase": "Active", "nodeRef": object{"apiVersion": "v1", "kind": "Node", "name": node},
		}}, nil)
	}
	machine("first", "worker-1", "dropin")
	event := func(name, reason, word string) {
		t.Helper()
		await.Until(t, name+" has an Event "+reason+" "+word, func() bool { return e.hasEvent(namespace, name, reason, word) })
	}
	event("first", "ClusterUnreachable", "no kubeconfig for cluster edge")
	kubeconfig, err := os.ReadFile(edge.Kubeconfig(t, edge.Admin()))
	if err != nil {
		t.Fatal(err)
	}
	e.do(http.MethodPost, "/api/v1/namespaces/"+namespace+"/secrets", object{
		"apiVersion": "v1", "kind": "Secret", "metadata": object{"name": "edge-kubeconfig"}, "stringData": object{"value": string(kubeconfig)},
	}, nil)
	event("first", reasonSourceNotFound, "dropin")
	edge.do(http.MethodPost, "/api/v1/namespaces/default/configmaps", object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": object{"name": "dropin"}, "data": object{kata.DefaultKey: "a = 1"},
	}, nil)
	machineAssignment := func(name string) assignment {
		ref := kata.Ref{Namespace: "default", Kind: "ConfigMap", Name: "dropin", Key: kata.DefaultKey, RestartService: kata.DefaultService}
		return assignment{kata.Enabled, ref.String(), ownedByMachine(namespace, name), ""}
	}
	edge.awaitAssignment("worker-1", machineAssignment("first"))
	edge.simulateAgent("worker-1")
	event("first", reasonReady, "worker-1")

	// An unreachable cluster blocks nothing else, and catches up when it returns.
	edge.API.Stop()
	e.createSource("beside", kata.DefaultKey)
	e.createNode("beside", corev1.ConditionTrue, map[string]string{"beside": "yes"})
	e.do(http.MethodPatch, machinePath(namespace)+"/first", object{"spec": object{"kata": object{"restartService": "k0scontroller.service"}}}, nil)
	event("first", "ClusterUnreachable", "list nodes")
	e.createKataConfig("beside", "beside", "beside")
	e.awaitAssignment("beside", assigned("beside", "beside"))
	if err := edge.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "the Node has the other service", func() bool { return strings.Contains(edge.getNode("worker-1").ref, "k0scontroller.service") })
	e.do(http.MethodPatch, machinePath(namespace)+"/first", object{"spec": object{"kata": object{"restartService": nil}}}, nil)

	// The older of two machines owns their Node.
	machine("second", "worker-1", "dropin")
	event("second", reasonConflict, "owned by ScheduledMachine "+namespace+"/edge/first")

	// Deleting the owner hands the Node over. Deleting the last machine releases it.
	e.do(http.MethodDelete, machinePath(namespace)+"/first", nil, nil)
	edge.awaitAssignment("worker-1", machineAssignment("second"))
	e.do(http.MethodDelete, machinePath(namespace)+"/second", nil, nil)
	edge.awaitAssignment("worker-1", assignment{kata.Enabled, "", strings.Replace(machineAssignment("second").owner, "}", `,"released":true}`, 1), ""})
	edge.simulateAgent("worker-1")
	edge.awaitAssignment("worker-1", assignment{})

	if got := e.getNode("worker-1").assignment(); got != (assignment{}) {
		t.Errorf("the Node of the management cluster has %+v", got)
	}
}
