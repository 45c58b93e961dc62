package kataagent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	kubestatus "github.com/tlspu/keel/backends/kubernetes/nodeagent/status/kube"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/plugin"
)

// syncRetryInterval keeps the checks of an update from hammering an API server that fails.
const syncRetryInterval = 5 * time.Second

// stager delivers the content of a KataConfig with spec.rollout as the node agent applies a NodeConfig:
// in an update slot, with health checks and the watchdog. It is the update.Catalog of its update.Manager.
//
// Only for that does the agent open the host's root and its NodeState. Use it on the goroutine of the loop.
type stager struct {
	env    plugin.Env // for the host's root
	api    *cachedAPI
	window time.Duration
	// check returns an error for content that the node's containerd cannot use.
	check func(content []byte) error
	// committed is called after an update, with the number of its restarts.
	committed func(restarts int)

	// lifetime bounds the writer of the NodeState.
	lifetime context.Context
	writer   sync.WaitGroup

	host    *nodeconfig.Applier // nil until a rollout needs it
	store   *kubestatus.Store
	updates *update.Manager

	synced     bool   // it is known whether there is a rollout
	annotation string // for which kataConfig was read
	kataConfig *v1alpha1.KataConfig
	desired    *nodeconfig.Config // nil without a rollout
	inputs     string             // from which desired was built
	nextSync   time.Time
}

// staged is what a rollout lets a run do.
type staged struct {
	update.Selection
	name string
	// enforced is the committed content, or nil if the node has none.
	enforced *desiredState
}

// hasRecords reports whether an earlier agent has left a rollout on the host.
func (s *stager) hasRecords() bool {
	found, _ := filepath.Glob(filepath.Join(s.env.Root, watchdog.Dir, v1alpha1.KataRolloutPrefix+"*"))
	return len(found) > 0
}

// open does nothing after its first success.
func (s *stager) open() error {
	if s.updates != nil {
		return nil
	}

	h, err := nodeconfig.OpenApplier(s.env)
	if err != nil {
		return fmt.Errorf("%w: spec.rollout needs a privileged pod with hostPID", err)
	}

	h.Verifier.Window = s.window

	store := kubestatus.NewStore(kubestatus.Options{
		Client: s.api.client,
		Node:   s.api.nodeName,
		Log:    s.env.Log,
		Mode:   kubestatus.ModeMap,
		Cache:  nodeOnly{s.api},
		OnSlot: s.api.woken.Notify,
	})

	updates := &update.Manager{
		Env:         s.env,
		Catalog:     s,
		Coordinator: store,
		NodeChecker: healthcheck.Checker{Client: s.api.client, Controller: store, Node: s.api.nodeName, Root: s.env.Root, Now: s.env.Now},
		Kata:        true,
	}

	err = watchdog.CheckFormats(h.Tree)
	if err == nil {
		err = updates.Open(h)
	}
	if err != nil {
		return errors.Join(err, h.Tree.Close())
	}

	s.host = h
	s.store = store
	s.updates = updates
	s.writer.Go(func() { store.Run(s.lifetime) })

	return nil
}

// flush sends the last report.
func (s *stager) flush(ctx context.Context) error {
	if s == nil || s.store == nil {
		return nil
	}

	return s.store.Flush(ctx)
}

// close waits for the end of lifetime.
func (s *stager) close() {
	if s == nil {
		return
	}

	s.writer.Wait()

	if s.host != nil {
		_ = s.host.Tree.Close() // writes were synced
	}
}

// advance performs the update that has a slot or was interrupted, and reports whether a run must follow.
func (s *stager) advance(ctx context.Context) bool {
	if s.updates == nil {
		return false
	}

	s.Sync(ctx)

	return len(s.updates.Advance(ctx, nil)) > 0
}

// stage publishes the node's report on the desired state, and returns what a run may do. It returns
// nil if no rollout applies.
func (s *stager) stage(ctx context.Context, n node, want desiredState) (*staged, error) {
	if err := s.resolve(ctx, n, want); err != nil {
		return nil, err
	}

	if s.desired == nil {
		if s.updates != nil {
			s.updates.Advance(ctx, nil) // removes the records, before a teardown removes this agent
		}

		return nil, nil
	}

	if err := s.open(); err != nil {
		return nil, err
	}

	s.host.Handlers.Forget()

	result := &staged{Selection: s.updates.Select(ctx, s.desired), name: s.desired.Name}
	if result.Applied != nil {
		s.committed(result.Applied.Restarts)
	}

	if result.Enforce == nil {
		return result, nil
	}

	spec, err := result.Enforce.Unpack()
	if err != nil {
		return nil, err
	}

	// A committed revision keeps its own service and permissions.
	enforced := desiredState{ref: want.ref, content: []byte(spec.Params["content"])}
	enforced.ref.RestartService = spec.Services[0]
	enforced.ref.Kind = kata.ConfigMap
	enforced.restarted = result.Updated || result.Outdated != nil

	if result.Enforce.Sensitive() {
		enforced.ref.Kind = kata.Secret
	}

	result.enforced = &enforced

	return result, nil
}

// resolve updates desired. Removing the file is not staged.
func (s *stager) resolve(ctx context.Context, n node, want desiredState) error {
	annotation := n.keys[kata.RolloutAnnotation]
	if annotation == "" || want.content == nil {
		s.synced = true
		s.desired = nil
		s.inputs = ""

		return nil
	}

	// Its health checks are commands, so they must not come from an annotation.
	if annotation != s.annotation {
		name, _, _ := strings.Cut(annotation, "/")
		kc := new(v1alpha1.KataConfig)

		if err := s.api.client.Get(ctx, client.ObjectKey{Name: name}, kc); err != nil {
			return err
		}

		s.annotation = annotation
		s.kataConfig = kc
	}

	if s.kataConfig.Spec.Rollout == nil || s.kataConfig.Ref() != want.ref {
		s.annotation = ""
		return fmt.Errorf("KataConfig %s has changed: waiting for the controller to update the Node", s.kataConfig.Name)
	}

	unusable := s.check(want.content)
	inputs := fmt.Sprint(s.kataConfig.UID, s.kataConfig.Generation, want.hash(), unusable)

	if inputs != s.inputs {
		nc, find := katasource.NodeConfig(s.kataConfig, want.content)
		config := nodeconfig.New(nc.Name, v1alpha1.Document{NodeConfig: nc, Err: unusable}, s.env.Handlers)

		s.desired = config.Resolve(nodeconfig.Inputs{Find: find}, s.env.Handlers)
		s.inputs = inputs
	}

	s.synced = true

	return nil
}

// Sync implements update.Catalog. After an error the last state stays; the next run reports it.
func (s *stager) Sync(ctx context.Context) {
	if s.env.Now().Before(s.nextSync) {
		return
	}

	n, want, err := readDesired(ctx, s.api, false)
	if err == nil {
		err = s.resolve(ctx, n, want)
	}

	if err != nil {
		s.nextSync = s.env.Now().Add(syncRetryInterval)
	}
}

// Names implements update.Catalog. A deleted KataConfig is torn down, so none continues it.
func (*stager) Names() []string { return nil }

// Desired implements update.Catalog.
func (s *stager) Desired(name string) *nodeconfig.Config {
	if s.desired != nil && s.desired.Name == name {
		return s.desired
	}

	return nil
}

// Deleted implements update.Catalog.
func (s *stager) Deleted(name string) bool { return s.synced && s.Desired(name) == nil }

// Invalidate implements update.Catalog. With one file, there are no claims to resolve.
func (*stager) Invalidate(string) {}

// nodeOnly is the kubestatus.Cache of an agent that reports on no NodeConfig.
type nodeOnly struct{ api *cachedAPI }

func (nodeOnly) Metadata(string) (kubesource.Metadata, bool) {
	return kubesource.Metadata{}, false
}

func (nodeOnly) Absent(string) bool { return false }

func (nodeOnly) Err() error { return nil }

func (c nodeOnly) NodeUID() types.UID { return c.api.nodeReference().UID }
