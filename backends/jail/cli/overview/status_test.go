package overview

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/ui"
)

func TestJailStatus(t *testing.T) {
	exited := func(code *int, reason string) jailapi.JailStatus {
		return jailapi.JailStatus{Phase: jailapi.Stopped, LastExit: &jailapi.Exit{Code: code, Reason: reason}}
	}
	stopped := exited(new(143), "")
	stopped.Record.Stopped = true
	for name, tt := range map[string]struct {
		jail jailapi.JailStatus
		want ui.State
	}{
		"ready":                 {jailapi.JailStatus{Phase: jailapi.Running, Ready: true}, ui.OK},
		"a refused connection":  {jailapi.JailStatus{Phase: jailapi.Running, Ready: true, Refusals: "to db"}, ui.OK},
		"not ready":             {jailapi.JailStatus{Phase: jailapi.Running}, ui.Pending},
		"ready with an error":   {jailapi.JailStatus{Phase: jailapi.Running, Ready: true, LastError: "disk full"}, ui.Failed},
		"crash loop":            {jailapi.JailStatus{Phase: jailapi.BackOff}, ui.Failed},
		"completed":             {exited(new(0), ""), ui.OK},
		"failed":                {exited(new(1), ""), ui.Failed},
		"unknown exit code":     {exited(nil, ""), ui.Failed},
		"failed liveness probe": {exited(new(0), "liveness probe failed"), ui.Failed},
		"keel stop":             {stopped, ui.OK},
	} {
		if got := jailStatus(tt.jail, time.Time{}).State; got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestCertificateStatus(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for expires, want := range map[time.Time]ui.Cell{
		{}:                    {Text: "none"},
		now:                   {Text: "expired 2030-01-01", State: ui.Failed},
		now.AddDate(0, 0, 9):  {Text: "expires 2030-01-10", State: ui.Warning},
		now.AddDate(0, 0, 10): {Text: "expires 2030-01-11", State: ui.OK},
	} {
		var ingress clusterapi.Ingress
		ingress.Expires = expires
		if got := certificateStatus(ingress, now); !cmp.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestKeepsCrashing_endsOnceTheJailOutlivesItsCrashes(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

	for ranSeconds, want := range map[int]bool{1: false, 120: true} {
		exit := &jailapi.Exit{Code: new(1), RanSeconds: &ranSeconds}
		jail := jailapi.JailStatus{Restarts: 5, LastExit: exit, StartedAt: new(now.Add(-time.Minute))}

		if got := keepsCrashing(jail, now); got != want {
			t.Errorf("a minute after a run of %d s: got %t", ranSeconds, got)
		}
	}
}

func TestDisk_withoutInodesIsAProblem(t *testing.T) {
	var ps ui.Problems
	diagnosis{new(fleet)}.addDiskProblem(&ps, "", jailapi.Disk{Size: 1 << 40, Free: 1 << 39, LacksInodes: true})

	if len(ps.List) != 1 || ps.List[0].Title != "Disk out of inodes" {
		t.Errorf("got %+v", ps.List)
	}
}
