package memory

import (
	"testing"

	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[state](t, stateFormat(), "../../manager/testdata/state-*/memory.json")
}
