package controller

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/kubetest"
)

// machinePath is the path of ScheduledMachines in a namespace.
func machinePath(space string) string {
	return "/apis/5spot.finos.org/v1beta1/namespaces/" + space + "/scheduledmachines"
}

// machineCRD is a CRD with what 5-Spot's has in common with every version.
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
func (w world) hasEvent(space, name, reason, word string) bool {
	w.t.Helper()
	var list corev1.EventList
	w.do(http.MethodGet, "/api/v1/namespaces/"+space+"/events", nil, &list)
	for _, e := range list.Items {
		if e.InvolvedObject.Name == name && e.Reason == reason && strings.Contains(e.Message, word) {
			return true
		}
	}
	return false
}

// TestScheduledMachines has a management cluster and a workload cluster.
func TestScheduledMachines(t *testing.T) {
	w := newWorld(t)
	edge := world{t: t, Server: kubetest.Start(t, kubetest.Options{})}
	space := w.Namespace(t, "machines-")
	for _, cluster := range []world{w, edge} { // both have a Node of that name
		cluster.node("worker-1", corev1.ConditionTrue, nil)
	}
	edge.node("worker-2", corev1.ConditionTrue, nil)
	w.Kubectl(t, "", "-n", space, "create", "rolebinding", "keel-controlplane", "--clusterrole=keel-controlplane-machines", "--serviceaccount=keel-system:keel-controlplane")
	w.start()

	// 5-Spot is installed later, and the credentials come later still.
	crds := t.TempDir()
	if err := os.WriteFile(filepath.Join(crds, "crd.yaml"), []byte(machineCRD), 0o600); err != nil {
		t.Fatal(err)
	}
	w.InstallCRDs(t, crds)
	machine := func(name, node, source string) {
		t.Helper()
		o := object{"apiVersion": "5spot.finos.org/v1beta1", "kind": "ScheduledMachine", "metadata": object{"name": name}, "spec": object{
			"clusterName": "edge", "priority": "another type than today", "kata": object{"kind": "ConfigMap", "name": source, "namespace": "default"},
		}}
		w.do(http.MethodPost, machinePath(space), o, nil)
		w.do(http.MethodPatch, machinePath(space)+"/"+name+"/status", object{"status": object{
			"phase": "Active", "nodeRef": object{"apiVersion": "v1", "kind": "Node", "name": node},
		}}, nil)
	}
	machine("first", "worker-1", "dropin")
	event := func(name, reason, word string) {
		t.Helper()
		kubetest.Await(t, name+" has an Event "+reason+" "+word, func() bool { return w.hasEvent(space, name, reason, word) })
	}
	event("first", "ClusterUnreachable", "no kubeconfig for cluster edge")
	kubeconfig, err := os.ReadFile(edge.Kubeconfig(t, edge.Admin()))
	if err != nil {
		t.Fatal(err)
	}
	w.do(http.MethodPost, "/api/v1/namespaces/"+space+"/secrets", object{
		"apiVersion": "v1", "kind": "Secret", "metadata": object{"name": "edge-kubeconfig"}, "stringData": object{"value": string(kubeconfig)},
	}, nil)
	event("first", reasonNoSource, "dropin")
	edge.do(http.MethodPost, "/api/v1/namespaces/default/configmaps", object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": object{"name": "dropin"}, "data": object{kata.DefaultKey: "a = 1"},
	}, nil)
	machineStamp := func(name string) stamp {
		ref := kata.Ref{Namespace: "default", Kind: "ConfigMap", Name: "dropin", Key: kata.DefaultKey, RestartService: kata.DefaultService}
		return stamp{kata.Enabled, ref.String(), "ScheduledMachine " + space + "/edge/" + name}
	}
	edge.await("worker-1", machineStamp("first"))
	edge.agent("worker-1")
	event("first", reasonReady, "worker-1")

	// A cluster that is away delays nobody else, and its Nodes get later what they missed.
	edge.API.Stop()
	w.source("beside", kata.DefaultKey)
	w.node("beside", corev1.ConditionTrue, map[string]string{"beside": "yes"})
	w.do(http.MethodPatch, machinePath(space)+"/first", object{"spec": object{"kata": object{"restartService": "k0scontroller.service"}}}, nil)
	event("first", "ClusterUnreachable", "read nodes")
	w.create("beside", "beside", "beside")
	w.await("beside", stamped("beside", "beside"))
	if err := edge.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	kubetest.Await(t, "the Node has the other service", func() bool { return strings.Contains(edge.get("worker-1").ref, "k0scontroller.service") })
	w.do(http.MethodPatch, machinePath(space)+"/first", object{"spec": object{"kata": object{"restartService": nil}}}, nil)

	// Two machines of one Node: the older has it.
	machine("second", "worker-1", "dropin")
	event("second", reasonConflict, "it belongs to ScheduledMachine "+space+"/edge/first")

	// A machine that is deleted leaves its Node to the other. Then nobody is left.
	w.do(http.MethodDelete, machinePath(space)+"/first", nil, nil)
	edge.await("worker-1", machineStamp("second"))
	w.do(http.MethodDelete, machinePath(space)+"/second", nil, nil)
	edge.await("worker-1", stamp{kata.Enabled, "", machineStamp("second").owner + released})
	edge.agent("worker-1")
	edge.await("worker-1", stamp{})

	if got := w.get("worker-1").stamp(); got != (stamp{}) {
		t.Errorf("the Node of the management cluster has %+v", got)
	}
}
