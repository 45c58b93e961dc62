package member

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
)

// A movingNode is a member on a simulated host, whose transfers the test assigns.
type movingNode struct {
	*Member

	t    *testing.T
	peer clusterapi.Peer
}

func newMovingNode(t *testing.T, ca pki.Credentials, name string) movingNode {
	credentials := must.Get(ca.Issue(clusterapi.RoleNode, name, time.Now()))

	o := options(t)
	o.Now = time.Now
	o.Client = clusterclient.New(clusterclient.Context{Credentials: credentials}, "", 0)
	o.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	background(t, func(ctx context.Context) { _ = o.Manager.Run(ctx) })

	m := must.Get(New(o))
	t.Cleanup(m.transfers.running.Wait)

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		stream, err := m.OpenStream(pki.PeerOf(r.TLS, time.Now()), r.URL.Query().Get("move"), "data")
		if err != nil {
			w.WriteHeader(http.StatusForbidden)
			return
		}

		_ = stream.Send(r.Context(), flushingWriter{w}, func() {})
	}))

	server.TLS = pki.ServerTLS(o.Client.Credentials)
	server.StartTLS()
	t.Cleanup(server.Close)

	return movingNode{Member: m, t: t, peer: clusterapi.Peer{
		Name:    name,
		Address: netip.MustParseAddrPort(server.Listener.Addr().String()),
		Key:     pki.Fingerprint(credentials.PublicKey()),
	}}
}

type flushingWriter struct{ http.ResponseWriter }

func (w flushingWriter) Write(p []byte) (int, error) {
	defer w.ResponseWriter.(http.Flusher).Flush()

	return w.ResponseWriter.Write(p)
}

func (n movingNode) assign(id string, step clusterapi.TransferStep, peer movingNode) clusterapi.TransferState {
	transfer := clusterapi.Transfer{Step: step, Volumes: []string{"data"}, Peer: peer.peer, Epoch: 2, DiscardSnapshots: true}

	return n.transfers.sync(n.t.Context(), map[string]clusterapi.Transfer{id: transfer})[id]
}

// await assigns a step until it has got far enough.
func (n movingNode) await(
	id string, step clusterapi.TransferStep, peer movingNode, enough func(clusterapi.TransferState) bool,
) {
	n.t.Helper()

	poll := wait.Poll{Interval: 5 * time.Millisecond, Timeout: time.Minute}
	if poll.Until(n.t.Context(), func() (bool, error) { return enough(n.assign(id, step, peer)), nil }) != nil {
		n.t.Fatalf("%s: %+v", n.peer.Name, n.assign(id, step, peer))
	}
}

func isDone(state clusterapi.TransferState) bool { return state.Done }

// start starts a jail of the cluster on the volume data.
func (n movingNode) start() error { return n.startFor(n.cluster) }

// startFor starts a jail of the host if cluster is empty.
func (n movingNode) startFor(cluster string) error {
	database := doc("db")
	if cluster != "" {
		database.Metadata.Labels = map[string]string{clusterapi.ClusterLabel: cluster}
	}

	database.Spec.StopGracePeriod = "0s"
	database.Spec.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data"}}

	_, err := n.Manager.Apply(n.t.Context(), database, false)

	return err
}

func (n movingNode) hasVolume() bool {
	return len(must.Get(n.Manager.Volumes.Catalog.List(n.t.Context()))) > 0
}

// beginMove returns two nodes that are copying the volume of a running jail, in the move m1.
func beginMove(t *testing.T) (source, target movingNode) {
	ca := must.Get(pki.NewCA(time.Now()))
	source = newMovingNode(t, ca, "source")
	target = newMovingNode(t, ca, "target")

	must.Do(source.start())
	source.assign("m1", clusterapi.Send, target)
	target.await("m1", clusterapi.Receive, source, func(state clusterapi.TransferState) bool { return state.CaughtUp })

	return source, target
}

func TestTransfers_leaveOneCopyThatCanBeUsed(t *testing.T) {
	for _, succeeds := range []bool{true, false} {
		source, target := beginMove(t)

		if source.assign("m1", clusterapi.Finish, target).Done || target.hasVolume() {
			t.Fatal("the transfer has ended although the jail runs")
		}

		must.Get(source.Manager.Delete(t.Context(), "db"))
		source.await("m1", clusterapi.Finish, target, isDone)
		target.await("m1", clusterapi.Receive, source, isDone)

		for _, node := range []movingNode{source, target} {
			node.await("other", clusterapi.Keep, node, isDone)
			node.await("another", clusterapi.Discard, node, isDone)

			if err := node.start(); !errors.Is(err, driver.ErrBusy) || !node.hasVolume() {
				t.Fatalf("%s has lost its fence or its copy: %v", node.peer.Name, err)
			}
		}

		// As after a restart of its agent.
		target.await("m1", clusterapi.Receive, source, isDone)

		winner := source
		loser := target

		if succeeds {
			winner, loser = loser, winner
		}

		winner.await("m1", clusterapi.Keep, loser, isDone)
		winner.await("m1", clusterapi.Discard, loser, isDone) // too late to have an effect
		loser.await("m1", clusterapi.Discard, winner, isDone)

		if !winner.hasVolume() || loser.hasVolume() || winner.start() != nil {
			t.Errorf("the volume is not only on the %s, or cannot be used there", winner.peer.Name)
		}
	}
}

func TestTransfers_endWithThePermission(t *testing.T) {
	source, target := beginMove(t)

	named := pki.Peer{Role: clusterapi.RoleNode, Name: "target", Key: target.Client.Credentials().PublicKey()}
	otherKey := pki.Peer{Role: named.Role, Name: named.Name, Key: source.Client.Credentials().PublicKey()}
	otherRole := pki.Peer{Role: clusterapi.RoleOperator, Name: named.Name, Key: named.Key}

	refuses := func(what string, peer pki.Peer, move, volume string) {
		t.Helper()

		stream, err := source.OpenStream(peer, move, volume)
		if err == nil {
			stream.task.streams.Done()
			t.Errorf("%s is permitted", what)
		}
	}

	refuses("no certificate", pki.Peer{}, "m1", "data")
	refuses("another key", otherKey, "m1", "data")
	refuses("another role", otherRole, "m1", "data")
	refuses("another move", named, "m2", "data")
	refuses("another volume", named, "m1", "secrets")

	source.await("m1", clusterapi.Keep, target, isDone)
	refuses("a move that has failed", named, "m1", "data")

	target.await("m1", clusterapi.Receive, source, func(state clusterapi.TransferState) bool { return state.Error != "" })

	if target.hasVolume() {
		t.Error("an incomplete copy has appeared")
	}
}

func TestTransfers_neitherSendNorFenceAVolumeOfTheHost(t *testing.T) {
	ca := must.Get(pki.NewCA(time.Now()))
	source := newMovingNode(t, ca, "source")
	target := newMovingNode(t, ca, "target")

	must.Do(source.startFor(""))
	must.Get(source.Manager.Delete(t.Context(), "db"))

	for id, step := range map[string]clusterapi.TransferStep{"m1": clusterapi.Send, "m2": clusterapi.Finish} {
		source.await(id, step, target, func(state clusterapi.TransferState) bool {
			return strings.Contains(state.Error, "belongs to the host")
		})
	}
}

func TestTransfers_acceptNoOtherSender(t *testing.T) {
	source, target := beginMove(t)
	source.peer.Key = target.peer.Key

	req := must.Get(http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+source.peer.Address.String(), nil))

	if _, err := target.transfers.transportTo(source.peer).RoundTrip(req); err == nil {
		t.Error("a node with a replaced key is accepted")
	}
}

func TestTransfers_refuseWhatWouldFailLater(t *testing.T) {
	source, target := beginMove(t)

	failsWith := func(text string) func(clusterapi.TransferState) bool {
		return func(state clusterapi.TransferState) bool { return strings.Contains(state.Error, text) }
	}

	must.Get(source.Manager.Stop(t.Context(), "db"))
	source.await("m2", clusterapi.Send, target, failsWith("jail db is stopped"))

	must.Get(source.Manager.Delete(t.Context(), "db"))
	source.await("m3", clusterapi.Receive, target, failsWith("the destination node has another volume data"))

	privileged := doc("db")
	privileged.Spec.SecurityContext.Capabilities.Add = []string{"NET_ADMIN"}

	target.transfers.sync(t.Context(), map[string]clusterapi.Transfer{
		"m4": {Step: clusterapi.Receive, Jails: []*apijail.Jail{privileged}},
	})

	target.await("m4", clusterapi.Receive, source, failsWith("--allow-capability"))
}

func TestTransfers_checkTheJailsAgainWhileTheyCopy(t *testing.T) {
	t.Parallel()

	source, target := beginMove(t)
	must.Get(source.Manager.Stop(t.Context(), "db"))

	source.await("m1", clusterapi.Send, target, func(state clusterapi.TransferState) bool {
		return strings.Contains(state.Error, "jail db is stopped")
	})
}

// The source's stream has ended by then, so the target would start without what was restored.
func TestTransfers_leaveNoGapForARestore(t *testing.T) {
	source, target := beginMove(t)

	source.await("m1", clusterapi.Keep, target, isDone)
	target.await("m1", clusterapi.Discard, source, isDone)

	snapshot := must.Get(source.Manager.Volumes.Snapshots.Take(t.Context(), "data", time.Second))

	must.Get(source.Manager.Delete(t.Context(), "db"))
	source.await("m2", clusterapi.Finish, target, isDone)

	_, err := source.Manager.Volumes.Snapshots.Restore(t.Context(), "data", snapshot.Name, false)
	if !errors.Is(err, driver.ErrBusy) {
		t.Errorf("got %v, want ErrBusy", err)
	}
}
