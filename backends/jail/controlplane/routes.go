package controlplane

import (
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/identity"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A handler returns the response body, or nil if it has written the response itself.
type handler func(*request) (any, error)

type route struct {
	jailapi.Endpoint

	handle handler
}

// routes returns the route for each endpoint that a control plane serves, by pattern. An endpoint that is forwarded to
// a node is also served below /nodes/{node}.
func (s *server) routes(endpoints []jailapi.Endpoint) map[string]route {
	forwarder := s.forwarder()
	handlers := s.handlers()
	routes := map[string]route{"/": {jailapi.Endpoint{Callers: jailapi.Members}, noSuchEndpoint}}

	for _, e := range endpoints {
		if !e.Allows(jailapi.ClusterCallers) {
			continue
		}

		handle := handlers[e.Pattern]
		if handle == nil {
			handle = forwarder.byRoute(e)
		}

		if handle != nil {
			routes[e.Pattern] = route{e, handle}
		}

		switch {
		case e.Route == jailapi.ToNamedNode:
			routes[onNode(e.Pattern)] = route{e, forwarder.forwardToNode(e.Pattern)}
		case e.Route != jailapi.NotRouted && handle != nil:
			routes[onNode(e.Pattern)] = route{e, handle}
		}
	}

	return routes
}

// handlers returns the handlers of the endpoints for which a control plane does more than forward the request, by
// pattern.
func (s *server) handlers() map[string]handler {
	var (
		nodes      = (*cluster.Cluster).Nodes
		jails      = (*cluster.Cluster).Jails
		services   = (*cluster.Cluster).Services
		ingresses  = (*cluster.Cluster).Ingresses
		volumes    = (*cluster.Cluster).Volumes
		secrets    = (*cluster.Cluster).Secrets
		identities = (*cluster.Cluster).Identities
	)

	forwarder := s.forwarder()

	return map[string]handler{
		jailapi.Join:          s.join,
		jailapi.Renew:         s.renew,
		jailapi.PostHeartbeat: s.heartbeat,
		jailapi.AcquireLease:  s.acquireLease,
		jailapi.ReleaseLease:  releaseLease,

		jailapi.GetNeededImages: get(nodes, cluster.Nodes.NeededImages),

		jailapi.GetNodes:     list(nodes, cluster.Nodes.List),
		jailapi.GetNode:      get(nodes, cluster.Nodes.Get),
		jailapi.CordonNode:   change(nodes, cluster.Nodes.Cordon),
		jailapi.UncordonNode: change(nodes, cluster.Nodes.Uncordon),
		jailapi.DrainNode:    change(nodes, cluster.Nodes.Drain),
		jailapi.ApproveNode:  approveNode,
		jailapi.DeclareLost:  change(nodes, cluster.Nodes.DeclareLost),
		jailapi.LabelNode:    labelNode,
		jailapi.DeleteNode:   removeNode,

		jailapi.GetJails:   list(jails, cluster.Jails.List),
		jailapi.GetJail:    get(jails, cluster.Jails.Get),
		jailapi.PutJail:    s.putJail,
		jailapi.DiffJail:   diffJail,
		jailapi.DeleteJail: deleteJail,
		jailapi.ExecJail:   forwarder.exec,

		jailapi.PullSet:         s.pullSet,
		jailapi.CheckSet:        s.checkSet,
		jailapi.LockApplication: lockApplication,

		jailapi.GetVolumes:    list(volumes, cluster.Volumes.List),
		jailapi.GetVolume:     get(volumes, cluster.Volumes.Get),
		jailapi.DeleteVolume:  forwarder.deleteVolume,
		jailapi.ImportVolume:  forwarder.importVolume,
		jailapi.GetBackups:    forwarder.listBackups,
		jailapi.FindBackups:   forwarder.findBackups,
		jailapi.RestoreBackup: forwarder.restoreBackup,
		jailapi.PromoteVolume: forwarder.promoteVolume,

		jailapi.MoveVolume: moveVolume,
		jailapi.GetMove:    get((*cluster.Cluster).Moves, cluster.Moves.Get),
		jailapi.GetMoves:   list((*cluster.Cluster).Moves, cluster.Moves.List),
		jailapi.CancelMove: cancelMove,

		jailapi.GetServices:   list(services, cluster.Services.List),
		jailapi.GetService:    get(services, cluster.Services.Get),
		jailapi.PutService:    s.putService,
		jailapi.DiffService:   diffService,
		jailapi.DeleteService: change(services, cluster.Services.Delete),

		jailapi.GetRevisions:   get(services, cluster.Services.History),
		jailapi.ScaleService:   scaleService,
		jailapi.UndoService:    undoService,
		jailapi.RestartService: s.restartService,
		jailapi.GetEvents:      list((*cluster.Cluster).Events, (*state.Events).List),

		jailapi.GetIngresses:  list(ingresses, cluster.Ingresses.List),
		jailapi.GetIngress:    get(ingresses, cluster.Ingresses.Get),
		jailapi.PutIngress:    s.putIngress,
		jailapi.DiffIngress:   s.diffIngress,
		jailapi.DeleteIngress: change(ingresses, cluster.Ingresses.Delete),

		jailapi.GetSecrets:   list(secrets, cluster.Secrets.List),
		jailapi.GetSecret:    get(secrets, cluster.Secrets.Get),
		jailapi.PutSecret:    putSecret,
		jailapi.DiffSecret:   diffSecret,
		jailapi.DeleteSecret: change(secrets, cluster.Secrets.Delete),

		jailapi.GetIdentities: list(identities, (*identity.Registry).List),
		jailapi.GetIdentity:   get(identities, (*identity.Registry).Get),
		jailapi.Revoke:        revoke,
		jailapi.CreateToken:   s.createToken,
		jailapi.GetTokens:     list(identities, (*identity.Registry).Tokens),
		jailapi.GetToken:      get(identities, (*identity.Registry).Token),
		jailapi.DeleteToken:   change(identities, (*identity.Registry).DeleteToken),

		jailapi.GetClusterHealth: s.clusterHealth,
	}
}

// onNode turns "GET /jails" into "GET /nodes/{node}/jails".
func onNode(pattern string) string {
	return strings.Replace(pattern, " ", " /nodes/{node}", 1)
}

func removeNode(r *request) (any, error) {
	discardVolumes := r.URL.Query().Get(clusterapi.DiscardVolumes) == "true"

	return modify(r, func(c *cluster.Cluster) (bool, error) {
		return c.Nodes().Remove(r.name, discardVolumes)
	})
}

func approveNode(r *request) (any, error) {
	allowImageChange := r.URL.Query().Get(clusterapi.AllowImageChange) == "true"

	return modify(r, func(c *cluster.Cluster) (bool, error) {
		if err := c.Nodes().CheckImages(r.name); err != nil && !allowImageChange {
			return false, err
		}

		return c.Nodes().Approve(r.name)
	})
}

func labelNode(r *request) (any, error) {
	var labels clusterapi.LabelRequest
	if err := r.decode(&labels, maxDocument); err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Nodes().Label(r.name, labels) })
}

func revoke(r *request) (any, error) {
	cascade := r.URL.Query().Get(clusterapi.Cascade) == "true"

	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence() // see modify

		return c.RevokeAndList(r.name, r.peer.Name, cascade)
	})
}

func noSuchEndpoint(*request) (any, error) {
	return nil, jailapi.NotFound.Errorf(
		"the control plane has no such endpoint: use --node, or run the command on the node without --context-file")
}

// query calls f with the cluster's state locked. Before it returns f's result, it waits until all
// pending changes are committed to the store, so that a client never sees state that a crash could
// lose.
func query(r *request, f func(*cluster.Cluster) (any, error)) (body any, err error) {
	err = r.do(func(c *cluster.Cluster) (err error) {
		body, err = f(c)

		return err
	})

	return body, err
}

// modify calls f to change the cluster's state, waits until the change is committed to the store,
// and returns a response that says whether anything changed.
func modify(r *request, f func(*cluster.Cluster) (changed bool, err error)) (any, error) {
	// Commit a write even if nothing has changed, because only the leader can commit. Otherwise a
	// former leader could answer "unchanged" from its outdated state.
	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence()
		changed, err := f(c)

		return clusterapi.Change{Changed: changed}, err
	})
}

// list turns a method that lists objects, such as [cluster.Nodes.List], into an API handler.
func list[Part, Status any](part func(*cluster.Cluster) Part, method func(Part) []Status) handler {
	return func(r *request) (any, error) {
		return query(r, func(c *cluster.Cluster) (any, error) { return method(part(c)), nil })
	}
}

// get turns a method that reads one object, such as [cluster.Nodes.Get], into an API handler. The
// object's name comes from the request's path, and part returns the value to call the method on.
func get[Part, Status any](part func(*cluster.Cluster) Part, method func(Part, string) (Status, error)) handler {
	return func(r *request) (any, error) {
		return query(r, func(c *cluster.Cluster) (any, error) { return method(part(c), r.name) })
	}
}

// change turns a method that changes one object, such as [cluster.Nodes.Cordon], into an API
// handler. The object's name comes from the request's path, and part returns the value to call the
// method on.
func change[Part any](part func(*cluster.Cluster) Part, method func(Part, string) (bool, error)) handler {
	return func(r *request) (any, error) {
		return modify(r, func(c *cluster.Cluster) (bool, error) { return method(part(c), r.name) })
	}
}
