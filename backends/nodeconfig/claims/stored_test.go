package claims

import (
	"testing"
	"time"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestFile_storedFormat(t *testing.T) {
	statetest.Check(t, "node-agent", File, fileFormat(), fileContent{NodeConfigs: []record{{
		Name:    "motd",
		Created: time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC),
		Claims:  []handler.Claim{handler.Path("/etc/motd"), handler.Part("/etc/hosts", "line", "^127")},
	}}})
}
