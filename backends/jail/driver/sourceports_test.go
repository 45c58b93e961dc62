package driver

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestCheckSourcePorts(t *testing.T) {
	for distance, isRefused := range map[int]bool{1: true, 4096: true, 4097: false} {
		var published []apijail.Port
		for port := 32768; port <= 65535; port += distance {
			published = append(published, apijail.Port{HostPort: port, Protocol: "UDP"})
		}

		if err := CheckSourcePorts(published); (err != nil) != isRefused {
			t.Errorf("every %d: %v", distance, err)
		}
	}
}
