package state

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestGroups(t *testing.T) {
	s := twoNodes()

	report := func(applications map[string]string) {
		jails := map[string]clusterapi.JailState{}
		for address, name := range applications {
			jails[address] = clusterapi.JailState{Status: jailapi.JailStatus{Address: address}, Access: &apijail.Access{Application: name}}
		}

		s.SetReport(s.Nodes["a"], &clusterapi.Report{Jails: jails})
	}

	describe := func(groups map[string]clusterapi.Group) string {
		byApplication := map[string][]netip.Addr{}
		for _, group := range groups {
			byApplication[group.Access.Application] = group.Addresses
		}

		return fmt.Sprint(byApplication)
	}

	// A node speaks only for its own subnet, and cannot make all others store much.
	report(map[string]string{"10.0.0.2": "shop", "10.0.0.3": "shop", "10.0.1.2": "shop", "10.0.0.4": strings.Repeat("x", 9000)})
	first, firstDigest := s.Groups.Publish()

	report(map[string]string{"10.0.0.2": "blog", "10.0.0.3": "shop"})
	second, secondDigest := s.Groups.Publish()

	expect(t, "the first version", describe(first), "map[shop:[10.0.0.2 10.0.0.3]]")
	expect(t, "the second version", describe(second), "map[blog:[10.0.0.2] shop:[10.0.0.3]]")
	expect(t, "the same digest", firstDigest == secondDigest, false)

	_, loadedDigest := load(nil, s.journal.TakeWrites()).Groups.Publish()
	expect(t, "the digest of a new leader", loadedDigest, secondDigest)

	s.RemoveNode(s.Nodes["a"])
	last, _ := s.Groups.Publish()
	expect(t, "without the node", describe(last), "map[]")
}

func TestEndpoints_haveTheAccessOfTheirService(t *testing.T) {
	s, service := readyService()
	service.Document.Spec.Template.Network.Domain = "shop"

	expect(t, "application", s.Endpoints(service).Access.Application, "shop")
}
