package controlplane

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

// freeHost returns the report of a node that has room for a jail of jailDoc.
func freeHost() *clusterapi.Report {
	return &clusterapi.Report{Images: []string{"base/app"}, Capacity: clusterapi.Resources{CPU: 1600, Memory: 16 << 30}}
}

// loseNode joins the node old, places a jail with a volume on it, and declares the node lost.
func (f *fixture) loseNode(volume string) {
	node := f.nodeClient("old")
	beat := clusterapi.Heartbeat{Capability: 1, Address: nodeAddress, Report: freeHost()}

	doc := jailDoc("db", "")
	doc.Spec.Volumes = []apijail.Volume{{Name: volume, MountPath: "/data", Size: "1G"}}

	f.eventually(func() error {
		must.Do(node.Call(f.Context(), jailapi.PostHeartbeat, "old", beat, new(any)))

		return f.operator.Call(f.Context(), jailapi.PutJail, "db", doc, new(any))
	})

	beat.Report.Volumes = []jailapi.Volume{{Name: volume}}
	must.Do(node.Call(f.Context(), jailapi.PostHeartbeat, "old", beat, new(any)))

	f.eventually(func() error { return f.operator.Call(f.Context(), jailapi.DeclareLost, "old", nil, new(any)) })
}

// The first heartbeats of a restarted agent confirm no routes, although its host still has them.
func TestRecovery_survivesAnAgentThatRestartsDuringTheRestore(t *testing.T) {
	f := start(t, func(s *settings) { s.NodeTimeout = 3 * time.Second })
	f.loseNode("data")

	restoring := make(chan struct{})
	restored := make(chan struct{})

	node, address := f.serveAsNode(func(own pki.Credentials) pki.Credentials { return own }, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/find") {
			_ = json.NewEncoder(w).Encode([]jailapi.Backup{{ID: "3b3bde08", Volume: "data", Created: time.Now()}})
			return
		}

		restoring <- struct{}{}
		<-restored

		_ = json.NewEncoder(w).Encode(jailapi.Recovered{})
	})

	beat := clusterapi.Heartbeat{Capability: 1, Address: address, Report: freeHost()}

	sendHeartbeats := func(confirmsRoutes bool) {
		for range 10 {
			var update clusterapi.Update

			must.Do(node.Call(t.Context(), jailapi.PostHeartbeat, "x", beat, &update))

			if confirmsRoutes && update.Network != nil {
				beat.Network = update.Network.Position
			}

			<-time.After(update.Interval)
		}
	}

	sendHeartbeats(true)
	f.eventually(func() error { return f.metric(`keel_cluster_nodes{status="Alive"} 1`) })

	result := make(chan error, 1)

	go func() {
		secret := apijail.SecretData{"RESTIC_PASSWORD": []byte("x")}

		result <- f.operator.Call(t.Context(), jailapi.RestoreBackup, "data", secret, new(any))
	}()

	for {
		select {
		case <-restoring:
			beat.Network = clusterapi.Position{}

			sendHeartbeats(false)
			close(restored)
			sendHeartbeats(false)

		case err := <-result:
			var volume jailapi.Volume

			must.Do(f.operator.Call(t.Context(), jailapi.GetVolume, "data", nil, &volume))

			if err != nil || volume.Node != "x" {
				t.Errorf("got %v, and the volume on %q", err, volume.Node)
			}

			return

		default:
			sendHeartbeats(true)
		}
	}
}
