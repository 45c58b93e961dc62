package volume

import (
	"testing"

	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[versionRecord](t, versionFormat(), "../manager/testdata/state-*/*.version.json")
	statetest.CheckFiles[fence](t, fenceFormat(), "../manager/testdata/state-*/*.fence.json")
}
