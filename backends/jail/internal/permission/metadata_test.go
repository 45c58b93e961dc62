package permission

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

func TestAllowsMetadata(t *testing.T) {
	for _, tt := range []struct {
		name   string
		labels map[string]string
		want   bool
	}{
		{"shop", nil, true},
		{"blog", nil, false},
		{"shop-0", map[string]string{clusterapi.ServiceLabel: "shop"}, true},
		{"web", map[string]string{apijail.ApplicationLabel: "shop"}, true},
		{"shop", map[string]string{apijail.ApplicationLabel: "blog"}, false},
	} {
		jail := &apijail.Jail{Metadata: apijail.Metadata{Name: tt.name, Labels: tt.labels}}

		if got := (Policy{Metadata: []string{"shop", ""}}).AllowsMetadata(jail); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
