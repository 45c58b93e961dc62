package manager

import (
	"errors"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestProperty_unknownCallsForNothing(t *testing.T) {
	unknown := errors.New("I/O error")

	for name, tt := range map[string]struct {
		property                *property[int]
		exists, missing, drifts bool
	}{
		"irrelevant":      {},
		"missing":         {property: &property[int]{want: new(1)}, missing: true, drifts: true},
		"surplus":         {property: &property[int]{have: new(1)}, exists: true, drifts: true},
		"skipped":         {property: &property[int]{have: new(1), skip: "unsupported"}, exists: true},
		"perhaps missing": {property: &property[int]{want: new(1), err: unknown}},
		"perhaps surplus": {property: &property[int]{have: new(1), err: unknown}},
	} {
		p := tt.property
		if p.exists() != tt.exists || p.isMissing() != tt.missing || p.drifts() != tt.drifts {
			t.Errorf("%s: exists %t, missing %t, drifts %t", name, p.exists(), p.isMissing(), p.drifts())
		}
	}
}

func TestLinkState_unknownIsNoFault(t *testing.T) {
	if !linkState(driver.Link{Fault: "down"}).drifts() {
		t.Error("a faulty link does not drift")
	}

	if got := linkState(driver.Link{Fault: "down", Unknown: "timeout"}); got == nil || got.isKnown() {
		t.Errorf("got %+v", got)
	}
}
