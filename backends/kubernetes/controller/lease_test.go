package controller

import (
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestLeaseWatch(t *testing.T) {
	// A read is at a second of our clock, and finds a renewal at a second of the controller's.
	type read struct {
		at      int64
		renewed int64
		want    bool
	}

	tests := map[string][]read{
		"it stops":                       {{100, 99, true}, {110, 99, true}, {115, 99, false}},
		"it stopped long ago":            {{100, 10, false}, {102, 10, false}},
		"its clock is behind":            {{100, 10, false}, {102, 12, true}, {110, 12, true}, {118, 12, false}},
		"its clock is ahead":             {{100, 900, true}, {110, 900, true}, {116, 900, false}},
		"it stopped while nobody looked": {{100, 99, true}, {900, 500, false}},
	}

	for name, reads := range tests {
		var w LeaseWatch

		for _, r := range reads {
			lease := coordinationv1.LeaseSpec{
				HolderIdentity:       new("leader"),
				LeaseDurationSeconds: new(int32(15)),
				RenewTime:            &metav1.MicroTime{Time: time.Unix(r.renewed, 0)},
			}

			if got := w.Evaluate(lease, time.Unix(r.at, 0)).Running; got != r.want {
				t.Errorf("%s: at %d, running = %t", name, r.at, got)
			}
		}
	}
}
