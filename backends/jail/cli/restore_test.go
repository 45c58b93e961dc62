package cli_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestRestore_application(t *testing.T) {
	secretOf := func(project string) jailapi.SecretStatus {
		return jailapi.SecretStatus{
			Name:   project + "-backups",
			Labels: map[string]string{apijail.ApplicationLabel: project},
			Keys:   []string{apijail.RepositoryKey},
		}
	}

	requests := make(chan string, 10)

	contextFile := fakeControlPlane(t, map[string]any{
		jailapi.GetSecrets: []jailapi.SecretStatus{secretOf("blog"), secretOf("shop")},
		jailapi.GetVolumes: []jailapi.Volume{
			{Name: "live-log"},
			{Name: "whole-0-data", VolumeCopy: jailapi.VolumeCopy{Origin: "s"}},
			{Name: "half-log", VolumeCopy: jailapi.VolumeCopy{Origin: "l"}},
		},
		jailapi.FindBackups: []jailapi.Backup{
			{ID: "01", Volume: "shop-data", Series: "d", Application: "shop"},
			{ID: "02", Volume: "shop-log", Series: "l", Application: "shop"},
			{ID: "03", Volume: "pinned", Series: "p", Application: "blog"},
			{ID: "04", Volume: "db-0-data", Series: "s", Application: "db", Schedule: "db-0/1h"},
		},
		jailapi.RestoreBackup: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			requests <- r.PathValue("name") + " " + r.FormValue("backup") + " " + r.FormValue("secret") + "; "
			_, _ = io.WriteString(w, "{}")
		}),
	})

	for args, want := range map[string]string{
		"my-test --From=shop":                    "my-test--data 01 shop-backups; my-test--log 02 shop-backups; <nil>",
		"half --From=shop --Secret=backups":      "half-data 01 shop-backups; <nil>",
		"db-old --From=db --Secret=shop-backups": "db-old-0-data 04 shop-backups; <nil>",
		"whole --From=db --Secret=shop-backups":  "nothing was restored",
		"db-old --From=db":                       "there are several repositories",
		"live --From=shop":                       "volume live-log has other data",
		"test --From=blog":                       `cannot derive a name in the new application for volume "pinned"`,
	} {
		err := runOn(t, contextFile, "volume restore --Application "+args)

		got := ""
		for len(requests) > 0 {
			got += <-requests
		}

		if got += fmt.Sprint(err); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestRestore_takesOverNoDrillUnasked(t *testing.T) {
	drill := jailapi.VolumeCopy{VolumeIdentity: jailapi.VolumeIdentity{ID: "drill", Epoch: 1}, Origin: "production"}

	contextFile := fakeControlPlane(t, map[string]any{
		jailapi.GetSecrets: []jailapi.SecretStatus{{Name: "backups", Keys: []string{apijail.RepositoryKey}}},
		jailapi.GetVolumes: []jailapi.Volume{{Name: "shop-data", VolumeCopy: drill}},
		jailapi.FindBackups: []jailapi.Backup{
			{ID: "01", Volume: "shop-data", Series: "production", Epoch: 1, Application: "shop"},
			{ID: "02", Volume: "shop-data", Series: "drill", Epoch: 1, Origin: "production", Application: "shop"},
		},
	})

	err := runOn(t, contextFile, "volume restore --Application shop --TakeOver --Replace --Yes")
	if !strings.Contains(fmt.Sprint(err), "give a backup ID") {
		t.Errorf("got %v", err)
	}
}

func TestRestore_inPlaceWaitsForTheJail(t *testing.T) {
	for _, source := range []string{"4bba301e", "20261226-170102-manual"} {
		for _, last := range []jailapi.JailStatus{{Ready: true}, {Phase: jailapi.Stopped}, {Unhealthy: true}, {Restarts: 5}} {
			var polls atomic.Int32

			contextFile := fakeControlPlane(t, map[string]any{
				jailapi.GetVolume:     jailapi.Volume{Node: "a", Jails: []string{"db"}},
				jailapi.RestoreBackup: jailapi.Recovered{Volumes: []jailapi.RecoveredVolume{{Name: "data", Kept: "before"}}},
				jailapi.RestoreVolume: jailapi.Restored{Volumes: []string{"data"}, Kept: "before"},
				"GET /nodes/a/jails/db": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					_ = json.NewEncoder(w).Encode([]jailapi.JailStatus{last, {}}[polls.Add(1)%2])
				}),
			})

			err := runOn(t, contextFile, "volume restore --Yes data "+source)
			if wantErr := last.Unhealthy || last.Restarts > 0; polls.Load() != 2 || (err != nil) != wantErr {
				t.Errorf("%s: got %v after %d polls for %+v", source, err, polls.Load(), last)
			}
		}
	}
}
