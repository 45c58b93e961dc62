package memory

import (
	"testing"

	"github.com/tlspu/keel/test/formattest"
)

func TestState_keepsItsKeys(t *testing.T) {
	formattest.Check[state](t, stateFormat(), "../../testdata/state-*/memory.json")
}
