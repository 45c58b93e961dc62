package jail

import (
	"fmt"
	"strings"
	"testing"
)

func TestAccess(t *testing.T) {
	back := []string{"back"}

	tests := []struct {
		metadata Metadata
		network  Network
		want     Access
	}{
		{},
		{Metadata{Name: IngressJail}, Network{}, Access{Ingress: true}},
		{Metadata{}, Network{Domain: "shop"}, Access{Application: "shop", Networks: []string{"shop_default"}}},
		{
			Metadata{Labels: map[string]string{ApplicationLabel: "blog"}},
			Network{Domain: "shop", Networks: back},
			Access{Application: "blog", Networks: back},
		},
		{Metadata{}, Network{Networks: back}, Access{Networks: back}},
		{Metadata{}, Network{InternalNetworks: back}, Access{InternalNetworks: back}},
		{Metadata{}, Network{AllowFrom: []string{"b", "a", "b"}}, Access{AllowFrom: []string{"a", "b"}}},
	}

	for i, tt := range tests {
		got := (&Jail{Metadata: tt.metadata, Spec: Spec{Network: tt.network}}).Access()

		for j, other := range tests {
			if got.Equal(other.want) != (i == j) {
				t.Errorf("got %+v in case %d; case %d has %+v", got, i, j, other.want)
			}
		}
	}
}

func TestValidate_access(t *testing.T) {
	back := []string{"back"}

	for want, network := range map[string]Network{
		"must also be listed": {InternalNetworks: back},
		"cannot be published": {Networks: back, InternalNetworks: back},
		"must consist of":     {AllowFrom: []string{"*"}},
		"more than 8 KiB":     {AllowFrom: []string{strings.Repeat("x", maxAccessSize)}},
	} {
		spec := Spec{Network: network, Ports: []Port{{ContainerPort: 80, HostPort: 80}}}

		for _, err := range []error{(&Jail{Spec: spec}).Validate().Err(), (&Service{Spec: ServiceSpec{Template: spec}}).Validate().Err()} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
	}
}

func TestAccess_differsByApplicationAndNeedsTheWholeName(t *testing.T) {
	if (Access{Application: "a"}).Equal(Access{Application: "b"}) {
		t.Error("two applications are equal")
	}

	if (&Jail{Metadata: Metadata{Name: IngressJail + "-0"}}).Access().Ingress {
		t.Error("a similar name reaches the backends")
	}
}

func TestAccess_differsByAReplacedName(t *testing.T) {
	a, b := []string{"a"}, []string{"b"}

	for _, pair := range [][2]Access{
		{{Networks: a}, {Networks: b}},
		{{InternalNetworks: a}, {InternalNetworks: b}},
		{{AllowFrom: a}, {AllowFrom: b}},
	} {
		if pair[0].Equal(pair[1]) {
			t.Errorf("%+v equals %+v", pair[0], pair[1])
		}
	}
}
