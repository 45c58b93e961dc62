package controller

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/events"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

// Reasons of conditions and Events.
const (
	reasonReady              = "Ready"
	reasonNoNodes            = "NoNodes"
	reasonPending            = "Pending"
	reasonInvalidReference   = "InvalidReference"
	reasonInvalidContent     = "InvalidContent"
	reasonSourceNotFound     = "SourceNotFound"
	reasonNamespaceMissing   = "TargetNamespaceMissing"
	reasonKeyNotFound        = "KeyNotFound"
	reasonSourceUnknown      = "SourceUnknown"
	reasonConflict           = "Conflict"
	reasonWriteFailed        = kata.WriteFailed
	reasonRestartFailed      = kata.RestartFailed
	reasonNotManagedByK0s    = kata.NotManagedByK0s
	reasonRolloutHalted      = "RolloutHalted"
	reasonRolloutStalled     = "RolloutStalled"
	reasonNodeDown           = "NodeDown"
	reasonTearDownIncomplete = "TearDownIncomplete"
	reasonClusterUnreachable = "ClusterUnreachable"
)

// setReadiness sets the Ready condition, and the Stalled and Reconciling conditions of kstatus, the Kubernetes
// convention for reporting whether an object is ready. An object that is not ready is either Stalled or Reconciling.
// Each of these two is present only while it is true.
func setReadiness(conditions *[]metav1.Condition, ready metav1.Condition, stalled bool) {
	ready.Type = v1alpha1.ReadyCondition
	meta.SetStatusCondition(conditions, ready)

	applicable := map[string]bool{
		v1alpha1.StalledCondition:     stalled,
		v1alpha1.ReconcilingCondition: !stalled,
	}
	for conditionType, applies := range applicable {
		if !applies || ready.Status == metav1.ConditionTrue {
			meta.RemoveStatusCondition(conditions, conditionType)
			continue
		}

		c := ready
		c.Type = conditionType
		c.Status = metav1.ConditionTrue
		meta.SetStatusCondition(conditions, c)
	}
}

// recordEvent emits an Event for obj. The reason determines whether the Event is Normal or a Warning.
func recordEvent(recorder events.EventRecorder, obj runtime.Object, action, reason, message string) {
	const maxNoteBytes = 1024 // enforced by the API server
	eventType := corev1.EventTypeWarning

	switch reason {
	case reasonReady, reasonNoNodes, reasonPending, "RolloutProgressing", "RolloutBlocked", "RolloutPaused":
		eventType = corev1.EventTypeNormal
	}

	note := message[:min(len(message), maxNoteBytes)]
	note = strings.ToValidUTF8(note, "") // the cut may have split a character

	recorder.Eventf(obj, nil, eventType, reason, action, "%s", note)
}
