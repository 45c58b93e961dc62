package manager

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/record"
)

func TestTemporaryCopy_getsNeitherTheLiveDirectoryNorAResolver(t *testing.T) {
	options, original := withDatabase(t)
	options.Driver.Maintain = func(context.Context) error { return nil }
	original.Spec.Spec.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data", HostPath: "/srv", Managed: true}}

	document := scratchDocument(original.Spec, 0, newScratchVolumes(original.Spec))

	copied := &target{Options: options, rec: record.Record{Version: record.Version{Spec: document}}}
	if v := copied.rec.Spec.Spec.Volumes[0]; v.HostPath != "" || v.ReadOnly {
		t.Errorf("it mounts %v", v)
	}

	if dns, err := copied.dns(); dns.Resolver != nil || err != nil {
		t.Errorf("it has the resolver %v, %v", dns.Resolver, err)
	}
}

func TestDrill_leavesOutAServiceThatNeedsTheHost(t *testing.T) {
	options, rec := withDatabase(t)
	options.Now = time.Now
	options.Driver.ConnectCopies = func(context.Context, map[string]netip.Prefix) error { return nil }

	for name, spec := range map[string]apijail.Spec{
		"network":    {HostNetwork: true},
		"privileges": {SecurityContext: apijail.SecurityContext{Privileged: true}},
		"devices":    {Devices: []apijail.Device{{}}},
	} {
		rec.Spec.Spec = spec

		if reason := (jailCopies{options: options}).whyNotInDrill(&entry{record: rec}, true); !strings.Contains(reason, "of the host") {
			t.Errorf("%s: got the reason %q", name, reason)
		}
	}
}
