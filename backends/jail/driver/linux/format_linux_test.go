package linux

import (
	"testing"

	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[datasetProperties](t, stateFormat(), "testdata/state-*/meta.json")
	statetest.CheckFiles[volumeTable](t, stateFormat(), "testdata/state-*/volumes.json")
	statetest.CheckFiles[bundle](t, stateFormat(), "testdata/state-*/jail.json")
}
