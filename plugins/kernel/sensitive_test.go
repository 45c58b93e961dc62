package kernel

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
)

func TestConfig_keepsASensitiveValuePrivate(t *testing.T) {
	if got := drift.Text(displayValue("swordfish", true)); strings.Contains(got, "swordfish") {
		t.Errorf("the value is shown as %q", got)
	}

	if attr := (config{sensitive: true}).attr(); *attr.Mode != 0o600 || !attr.Private {
		t.Errorf("mode = %v, private = %v", *attr.Mode, attr.Private)
	}
}
