package healthcheck

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tlspu/keel/core/change/health"
)

func TestBaseline_checkConditions(t *testing.T) {
	before := Baseline{Problems: []string{"KernelDeadlock"}}

	tests := []struct {
		condition    corev1.NodeConditionType
		status       corev1.ConditionStatus
		wantErr      bool
		wantDecisive bool
	}{
		{condition: "DiskPressure", status: "True", wantErr: true, wantDecisive: true},
		{condition: "DiskPressure", status: "False"},
		{condition: "KernelDeadlock", status: "True"},
		{condition: "ReadonlyFilesystem", status: "True", wantErr: true},
		{condition: "NetworkingReady", status: "True"},
		{condition: "NetworkingReady", status: "False", wantErr: true},
		{condition: "StorageNotReady", status: "True", wantErr: true},
		{condition: "NetworkUnavailable", status: "True", wantErr: true},
		{condition: "CalicoIsUp", status: "True"},
		{condition: "SysctlChanged", status: "True"},
		{condition: "DeprecatedUsingV1Alpha2Cri", status: "True"},
	}

	for _, test := range tests {
		node := new(corev1.Node)
		node.Status.Conditions = []corev1.NodeCondition{{Type: test.condition, Status: test.status}}

		err := before.checkConditions(node)
		if (err != nil) != test.wantErr || health.IsDecisive(err) != test.wantDecisive {
			t.Errorf("%s=%s: got %v, decisive: %t", test.condition, test.status, err, health.IsDecisive(err))
		}
	}
}

func TestBaseline_checkRoom(t *testing.T) {
	before := Baseline{Allocatable: map[string]int64{"pods": 30, "memory": 1000}}

	tests := []struct {
		pods    string
		memory  string
		running int64
		wantErr string
	}{
		{pods: "30", memory: "1000", running: 30, wantErr: "<nil>"}, // it was full before
		{pods: "20", memory: "500", running: 10, wantErr: "<nil>"},
		{pods: "10", memory: "1000", running: 10, wantErr: "pods fell from 30 to 10"},
		{pods: "30", memory: "50", running: 10, wantErr: "memory fell from 1000 to 50"},
	}

	for _, test := range tests {
		node := new(corev1.Node)
		node.Status.Allocatable = corev1.ResourceList{
			"pods":   resource.MustParse(test.pods),
			"memory": resource.MustParse(test.memory),
		}

		err := before.checkRoom(node, func() (int64, error) { return test.running, nil })
		if !strings.Contains(fmt.Sprint(err), test.wantErr) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
