package admission

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
)

func newJail(name, address string) Jail {
	j := &apijail.Jail{Metadata: apijail.Metadata{Name: name}, Spec: apijail.Spec{Command: []string{"app"}}}
	link := driver.Link{Name: name, Bridge: "keel0", Address: netip.MustParsePrefix(address), Gateway: netip.MustParsePrefix("10.0.0.1/24")}

	return Jail{Version: record.Version{Spec: j}, Link: link}
}

func TestHost_CheckConflicts(t *testing.T) {
	for want, edit := range map[string]func(*Jail){
		"<nil>":         func(*Jail) {},
		"same name":     func(j *Jail) { j.Link.Name = "b" },
		"already used":  func(j *Jail) { j.Link.Address = netip.MustParsePrefix("10.0.0.3/24") },
		"overlaps":      func(j *Jail) { j.Link.Bridge = "keel1" },
		"host port 80/": func(j *Jail) { j.Spec.Spec.Ports = []apijail.Port{{HostPort: 80}} },
		"has size 1G":   func(j *Jail) { j.Spec.Spec.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data", Size: "2G"}} },
	} {
		wanted := newJail("a", "10.0.0.2/24")
		edit(&wanted)

		other := newJail("b", "10.0.0.3/24")
		other.Spec.Spec.Ports = []apijail.Port{{HostPort: 80}}
		other.Spec.Spec.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data", Size: "1G"}}

		err := Host{}.CheckConflicts(wanted, other)
		if !strings.Contains(fmt.Sprint(err), want) || (err != nil && !errors.Is(err, driver.ErrExists)) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestHost_CheckSpec(t *testing.T) {
	for want, edit := range map[string]func(*apijail.Spec){
		"<nil>":                func(*apijail.Spec) {},
		"no default command":   func(s *apijail.Spec) { s.Command = nil },
		"has its own /proc":    func(s *apijail.Spec) { s.Volumes = []apijail.Volume{{Name: "a", MountPath: "/proc"}} },
		"applies to a cluster": func(s *apijail.Spec) { s.NodeSelector = map[string]string{"a": "b"} },
		"--allow-host-path":    func(s *apijail.Spec) { s.Volumes = []apijail.Volume{{HostPath: "/etc", MountPath: "/a"}} },
	} {
		wanted := newJail("a", "10.0.0.2/24")
		edit(&wanted.Spec.Spec)

		linux := Host{Driver: driver.Driver{OS: "linux"}}

		if err := linux.CheckSpec(t.Context(), record.Record{Version: wanted.Version}, driver.Sandbox{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
