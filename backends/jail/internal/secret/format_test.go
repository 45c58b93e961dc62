package secret

import (
	"testing"

	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[storedSecret](t, secretFormat(), "../../manager/testdata/state-*/*.secret.json")
}
