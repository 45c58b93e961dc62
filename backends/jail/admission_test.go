package jail

import (
	"errors"
	"net"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckPorts_findsAListenerOnOneAddress(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	o := Options{Driver: driver.Driver{CheckPort: driver.CheckPort}}
	if o.checkPorts([]apijail.Port{{HostPort: l.Addr().(*net.TCPAddr).Port}}) == nil {
		t.Error("the port counts as free")
	}
}

func TestCheckChangeable_refusesAnotherOwner(t *testing.T) {
	ownedBy := func(cluster string) *apijail.Jail {
		return &apijail.Jail{Metadata: apijail.Metadata{Labels: map[string]string{clusterapi.ClusterLabel: cluster}}}
	}

	owners := []string{"", "a", "b"}
	for _, old := range owners {
		for _, next := range owners {
			err := checkChangeable(entry{record: Record{Spec: ownedBy(old)}}, ownedBy(next))
			if (err == nil) != (old == next) {
				t.Errorf("from %q to %q: got %v", old, next, err)
			}
		}
	}
}

func TestMarkRemoving_isExclusive(t *testing.T) {
	a := admission{removing: map[string]bool{}}

	for _, want := range []error{nil, driver.ErrBusy} {
		if _, err := a.markRemoving("data", "volume data"); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
