package overview

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/core/ui"
)

func TestConfigState_okNeedsASelectedNode(t *testing.T) {
	c := controller.ConfigSurvey{Ready: metav1.Condition{Status: metav1.ConditionTrue}}
	if got := configState(c); got == ui.OK {
		t.Errorf("without nodes: got %s", got)
	}
	c.Counts.Matched = 1
	if got := configState(c); got != ui.OK {
		t.Errorf("with a node: got %s, want %s", got, ui.OK)
	}
}
