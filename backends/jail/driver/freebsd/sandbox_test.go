package freebsd

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckSandbox_refusesAUserNamespace(t *testing.T) {
	if err := checkSandbox(driver.Sandbox{UserNamespace: true}); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("got %v", err)
	}
}

func TestCheckSandbox_ignoresNoRestriction(t *testing.T) {
	for want, sandbox := range map[string]driver.Sandbox{
		"<nil>":                    {},
		"capabilities.add":         {Capabilities: apijail.Capabilities{Add: []string{"NET_ADMIN"}}},
		"capabilities.drop":        {Capabilities: apijail.Capabilities{Drop: []string{"ALL"}}},
		"allowPrivilegeEscalation": {NoNewPrivileges: true},
		"readOnlyRootFilesystem":   {ReadOnlyRoot: true},
		"sysctls":                  {Sysctls: []apijail.Sysctl{{}}},
		"devices":                  {Devices: []apijail.Device{{}}},
	} {
		if err := checkSandbox(sandbox); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
