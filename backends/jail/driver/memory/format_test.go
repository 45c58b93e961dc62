package memory

import (
	"testing"

	"github.com/tlspu/keel/test/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[state](t, stateFormat(), "../../manager/testdata/state-*/memory.json")
}
