package controlplane

import (
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/identity"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// An endpoint returns the response body, or nil if it has written the response itself.
type endpoint func(*request) (any, error)

type route struct {
	access access
	handle endpoint
}

// routes returns the whole API by pattern.
func (s *server) routes() map[string]route {
	var (
		nodes      = (*cluster.Cluster).Nodes
		jails      = (*cluster.Cluster).Jails
		services   = (*cluster.Cluster).Services
		ingresses  = (*cluster.Cluster).Ingresses
		volumes    = (*cluster.Cluster).Volumes
		secrets    = (*cluster.Cluster).Secrets
		identities = (*cluster.Cluster).Identities
	)

	routes := map[string]route{
		clusterapi.Join:          {anyone, s.join},
		clusterapi.Renew:         {members, s.renew},
		clusterapi.PostHeartbeat: {ownNode, s.heartbeat},
		clusterapi.AcquireLease:  {ownNode, s.acquireLease},
		clusterapi.ReleaseLease:  {ownNode, releaseLease},

		clusterapi.GetNodes:    {readers, list(nodes, cluster.Nodes.List)},
		clusterapi.GetNode:     {readers, get(nodes, cluster.Nodes.Get)},
		clusterapi.Cordon:      {operators, change(nodes, cluster.Nodes.Cordon)},
		clusterapi.Uncordon:    {operators, change(nodes, cluster.Nodes.Uncordon)},
		clusterapi.Drain:       {operators, change(nodes, cluster.Nodes.Drain)},
		clusterapi.Accept:      {operators, change(nodes, cluster.Nodes.Accept)},
		clusterapi.DeclareLost: {operators, change(nodes, cluster.Nodes.DeclareLost)},
		clusterapi.Label:       {operators, labelNode},
		clusterapi.DeleteNode:  {operators, removeNode},

		jailapi.GetJails:   {readers, list(jails, cluster.Jails.List)},
		jailapi.GetJail:    {readers, get(jails, cluster.Jails.Get)},
		jailapi.GetVolumes: {readers, list(volumes, cluster.Volumes.List)},
		jailapi.GetVolume:  {readers, get(volumes, cluster.Volumes.Get)},

		clusterapi.MoveVolume: {operators, moveVolume},
		clusterapi.GetMove:    {readers, get((*cluster.Cluster).Moves, cluster.Moves.Get)},
		clusterapi.GetMoves:   {readers, list((*cluster.Cluster).Moves, cluster.Moves.List)},
		clusterapi.CancelMove: {operators, cancelMove},

		clusterapi.GetServices:   {readers, list(services, cluster.Services.List)},
		clusterapi.GetService:    {readers, get(services, cluster.Services.Get)},
		clusterapi.PutService:    {operators, s.putService},
		clusterapi.DiffService:   {operators, diffService},
		clusterapi.DeleteService: {operators, change(services, cluster.Services.Delete)},

		clusterapi.GetRevisions:   {readers, get(services, cluster.Services.History)},
		clusterapi.UndoService:    {operators, undoService},
		clusterapi.RestartService: {operators, s.restartService},
		clusterapi.GetEvents:      {readers, list((*cluster.Cluster).Events, (*state.Events).List)},

		clusterapi.GetIngresses:  {readers, list(ingresses, cluster.Ingresses.List)},
		clusterapi.GetIngress:    {readers, get(ingresses, cluster.Ingresses.Get)},
		clusterapi.PutIngress:    {operators, s.putIngress},
		clusterapi.DiffIngress:   {operators, s.diffIngress},
		clusterapi.DeleteIngress: {operators, change(ingresses, cluster.Ingresses.Delete)},

		jailapi.GetSecrets:   {readers, list(secrets, cluster.Secrets.List)},
		jailapi.GetSecret:    {readers, get(secrets, cluster.Secrets.Get)},
		jailapi.PutSecret:    {operators, putSecret},
		jailapi.DiffSecret:   {operators, diffSecret},
		jailapi.DeleteSecret: {operators, change(secrets, cluster.Secrets.Delete)},

		clusterapi.GetIdentities: {operators, list(identities, (*identity.Registry).List)},
		clusterapi.GetIdentity:   {operators, get(identities, (*identity.Registry).Get)},
		clusterapi.Revoke:        {operators, revoke},
		clusterapi.CreateToken:   {operators, s.createToken},
		clusterapi.GetTokens:     {operators, list(identities, (*identity.Registry).Tokens)},
		clusterapi.GetToken:      {operators, get(identities, (*identity.Registry).Token)},
		clusterapi.DeleteToken:   {operators, change(identities, (*identity.Registry).DeleteToken)},

		clusterapi.GetSnapshot: {operators, func(r *request) (any, error) { return r.snapshot() }},

		"/": {members, noSuchEndpoint},
	}

	// These may name a node. Logs may contain secrets, and a diff confirms guessed ones, so viewers
	// get neither.
	optionalNode := map[string]endpoint{
		jailapi.PutJail:      s.putJail,
		jailapi.DiffJail:     diffJail,
		jailapi.DeleteJail:   deleteJail,
		jailapi.GetLogs:      s.forwardToJail(jailapi.GetLogs),
		jailapi.RestartJail:  s.forwardToJail(jailapi.RestartJail),
		jailapi.ExecJail:     s.exec,
		jailapi.DeleteVolume: s.deleteVolume,

		jailapi.TakeSnapshot:   s.forwardToVolume(jailapi.TakeSnapshot),
		jailapi.DeleteSnapshot: s.forwardToVolume(jailapi.DeleteSnapshot),
		jailapi.RestoreVolume:  s.forwardToVolume(jailapi.RestoreVolume),
		jailapi.ExportVolume:   s.forwardToVolume(jailapi.ExportVolume),
		jailapi.ImportVolume:   s.importVolume,
		jailapi.GetBackups:     s.listBackups,
		jailapi.FindBackups:    s.findBackups,
		jailapi.RecoverVolume:  s.recoverVolume,
		jailapi.TakeBackup:     s.forwardToVolume(jailapi.TakeBackup),
		jailapi.RestoreBackup:  s.forwardToVolume(jailapi.RestoreBackup),
		jailapi.VerifyBackup:   s.forwardToVolume(jailapi.VerifyBackup),
	}
	for pattern, handle := range optionalNode {
		routes[pattern] = route{operators, handle}
		routes[onNode(pattern)] = route{operators, handle}
	}

	listSnapshots := route{readers, s.forwardToVolume(jailapi.GetSnapshots)}
	routes[jailapi.GetSnapshots] = listSnapshots
	routes[onNode(jailapi.GetSnapshots)] = listSnapshots

	// With a node, these are answered by that node.
	forwarded := []string{
		jailapi.GetJails, jailapi.GetJail, jailapi.GetVolumes, jailapi.GetVolume, jailapi.GetImages, jailapi.GetUsage,
	}
	for _, pattern := range forwarded {
		routes[onNode(pattern)] = route{readers, func(r *request) (any, error) {
			return nil, s.forward(r, pattern)
		}}
	}

	return routes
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

func labelNode(r *request) (any, error) {
	var labels clusterapi.LabelRequest
	if err := r.decode(&labels, maxDocument); err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Nodes().Label(r.name, labels) })
}

func revoke(r *request) (any, error) {
	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Revoke(r.name) })
}

func noSuchEndpoint(*request) (any, error) {
	return nil, jailapi.NotFound.Errorf(
		"the control plane has no such endpoint: use --node, or run the command on the node without --context-file")
}

// query returns the result of f once everything that it saw or changed is durable.
func query(r *request, f func(*cluster.Cluster) (any, error)) (body any, err error) {
	err = r.do(func(c *cluster.Cluster) (err error) {
		body, err = f(c)

		return err
	})

	return body, err
}

// modify is query for a write. It also confirms the leadership if nothing changes.
func modify(r *request, f func(*cluster.Cluster) (changed bool, err error)) (any, error) {
	return query(r, func(c *cluster.Cluster) (any, error) {
		c.Journal().Fence()
		changed, err := f(c)

		return clusterapi.Change{Changed: changed}, err
	})
}

// list makes an endpoint of a method of one part of the cluster.
func list[Part, Status any](part func(*cluster.Cluster) Part, method func(Part) []Status) endpoint {
	return func(r *request) (any, error) {
		return query(r, func(c *cluster.Cluster) (any, error) { return method(part(c)), nil })
	}
}

// get is like list, for a method that reads the object in the request's path.
func get[Part, Status any](part func(*cluster.Cluster) Part, method func(Part, string) (Status, error)) endpoint {
	return func(r *request) (any, error) {
		return query(r, func(c *cluster.Cluster) (any, error) { return method(part(c), r.name) })
	}
}

// change is like list, for a method that changes the object in the request's path.
func change[Part any](part func(*cluster.Cluster) Part, method func(Part, string) (bool, error)) endpoint {
	return func(r *request) (any, error) {
		return modify(r, func(c *cluster.Cluster) (bool, error) { return method(part(c), r.name) })
	}
}
