package linux

import (
	"testing"

	"github.com/tlspu/keel/test/formattest"
)

func TestState_keepsItsKeys(t *testing.T) {
	formattest.Check[datasetProperties](t, stateFormat(), "testdata/state-*/meta.json")
	formattest.Check[bundle](t, stateFormat(), "testdata/state-*/jail.json")
	formattest.Check[firewall](t, stateFormat(), "testdata/state-*/firewall.json")
}
