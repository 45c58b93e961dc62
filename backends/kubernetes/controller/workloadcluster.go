package controller

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// A remote is a workload cluster with its ScheduledMachines, and the connection to it.
type remote struct {
	machines           *machines
	namespace, cluster string // of the machines, and the cluster's name

	mu      sync.Mutex
	list    []*machine  // oldest first
	version int         // of the list; 0: not set yet
	secrets []secretKey // where the kubeconfig may be, the most likely first
	emptied time.Time   // when the last machine was gone
	ends    bool        // over was true
	wake    func()      // wakes the loop of the connection
}

// set replaces the machines. It returns false if run ends, because nobody needed it.
func (r *remote) set(list []*machine) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ends {
		return false
	}
	if len(list) > 0 {
		r.secrets = r.find(list)
	} else if len(r.list) > 0 {
		r.emptied = r.machines.env.Now()
	}
	r.list, r.version = list, r.version+1
	if r.wake != nil {
		r.wake()
	}
	return true
}

// get returns the machines, and the version of that list.
func (r *remote) get() (list []*machine, version int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.list, r.version
}

// over reports whether the Nodes had enough time for their tear-down after the last machine.
// Then it accepts no machines any more.
func (r *remote) over() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ends = len(r.list) == 0 && r.machines.env.Now().Sub(r.emptied) > r.machines.times.agent
	return r.ends
}

// run keeps a connection with the current credentials until ctx ends, or nobody needs it.
func (r *remote) run(ctx context.Context) {
	var known []byte
	var client *kubeclient.Client
	var trouble error
	stop := func() {}
	defer func() { stop() }()
	log := r.machines.log.With("cluster", r.namespace+"/"+r.cluster)
	for ; ctx.Err() == nil && !r.over(); kubeclient.Sleep(ctx, r.machines.times.source) {
		kubeconfig, err := r.kubeconfig(ctx)
		if err == nil && !bytes.Equal(kubeconfig, known) {
			stop()
			known = nil
			if client, err = kubeclient.Parse(kubeconfig, r.machines.options(log)); err == nil {
				known, stop = kubeconfig, r.connect(ctx, client, log)
			}
		}
		if err == nil {
			err = client.Err()
		}
		if ctx.Err() == nil && err != nil && kubeclient.ErrorClass(err) != kubeclient.ErrorClass(trouble) {
			log.Error("workload cluster cannot be reached", "err", err)
			r.report(err)
		}
		trouble = err
	}
}

// connect starts to deliver in the cluster.
func (r *remote) connect(ctx context.Context, client *kubeclient.Client, log *slog.Logger) (stop func()) {
	s := r.machines.newSite(client, log)
	s.parts = []part{newMachineDelivery(r, s)}
	r.mu.Lock()
	r.wake = s.wake
	r.mu.Unlock()
	running, stop := context.WithCancel(ctx)
	r.machines.running.Go(func() { s.run(running) })
	return stop
}

// report says at each machine why its Node cannot be reached.
func (r *remote) report(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range r.list {
		if m.kata {
			r.machines.event(m, "ClusterUnreachable", err.Error())
		}
	}
}

// find returns where the kubeconfig for the machines may be.
func (r *remote) find(list []*machine) []secretKey {
	const key = "value"
	for _, m := range list {
		if m.secret.Name != "" {
			return []secretKey{{m.secret.Name, cmp.Or(m.secret.Key, key)}}
		}
	}
	// 5-Spot's documents have the first name. Cluster API creates the second.
	return []secretKey{{"kubeconfig-" + r.cluster, key}, {r.cluster + "-kubeconfig", key}}
}

// kubeconfig reads the credentials for the cluster. There is no substitute for them: the
// controller's own cluster may have Nodes of the same names.
func (r *remote) kubeconfig(ctx context.Context) ([]byte, error) {
	r.mu.Lock()
	secrets := r.secrets
	r.mu.Unlock()
	var errs []error
	client := r.machines.client
	for _, k := range secrets {
		name := r.namespace + "/" + k.Name
		body, err := client.Do(ctx, client.Group(corev1.SchemeGroupVersion).Get().Namespace(r.namespace).Resource("secrets").Name(k.Name), "get", "secrets", name)
		if kubeclient.IsObjectNotFound(err) || apierrors.IsForbidden(err) { // it may be allowed to read only the other
			errs = append(errs, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		var s corev1.Secret
		if json.Unmarshal(body, &s) != nil { // the error may quote the content
			return nil, fmt.Errorf("get secrets %s: the answer is not a Secret", name)
		}
		if len(s.Data[k.Key]) == 0 {
			return nil, fmt.Errorf("get secrets %s: the Secret has no key %s with a kubeconfig", name, k.Key)
		}
		return s.Data[k.Key], nil
	}
	return nil, fmt.Errorf("no kubeconfig for cluster %s: %w", r.cluster, errors.Join(errs...))
}
