package permission

import (
	"testing"

	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[writableRecord](t, writableFormat(), "testdata/state-*"+writableFile)
}
