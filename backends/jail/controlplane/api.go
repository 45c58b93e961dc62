package controlplane

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/pki"
)

// A request is an authorised API request.
type request struct {
	*http.Request
	*term
	w          http.ResponseWriter
	peer       pki.Peer
	name, node string
	status     int // of the response
}

// An endpoint returns the response body, or nil if it has written the response itself.
type endpoint func(*request) (any, error)

// access is the permission that a route requires.
type access int

const (
	operators access = iota
	readers
	ownNode
	members
	anyone
)

func (a access) allows(r *request) bool {
	switch r.peer.Role {
	case clusterapi.RoleOperator:
		return a != ownNode
	case clusterapi.RoleViewer:
		return a == readers || a == members
	case clusterapi.RoleNode:
		return a == members || a == ownNode && r.name == r.peer.Name
	}
	return false
}

type route struct {
	access access
	handle endpoint
}

func (s *server) routes() map[string]route {
	type cluster = scheduler.Cluster
	onNode := func(pattern string) string { return strings.Replace(pattern, " ", " /nodes/{node}", 1) }
	routes := map[string]route{
		clusterapi.Join:          {anyone, s.join},
		clusterapi.Renew:         {members, s.renew},
		clusterapi.PostHeartbeat: {ownNode, s.heartbeat},
		clusterapi.GetNodes:      {readers, list((*cluster).Nodes)},
		clusterapi.GetNode:       {readers, get((*cluster).Node)},
		clusterapi.GetServices:   {readers, list((*cluster).Services)},
		clusterapi.GetService:    {readers, get((*cluster).Service)},
		jailapi.GetJails:         {readers, list((*cluster).Jails)},
		jailapi.GetJail:          {readers, get((*cluster).Jail)},
		jailapi.GetVolumes:       {readers, list((*cluster).Volumes)},
		jailapi.GetVolume:        {readers, get((*cluster).Volume)},
		clusterapi.GetIdentities: {operators, list((*cluster).Identities)},
		clusterapi.GetIdentity:   {operators, get((*cluster).Identity)},
		clusterapi.Cordon:        {operators, change((*cluster).Cordon)},
		clusterapi.Uncordon:      {operators, change((*cluster).Uncordon)},
		clusterapi.Drain:         {operators, change((*cluster).Drain)},
		clusterapi.Accept:        {operators, change((*cluster).Accept)},
		clusterapi.DeleteNode:    {operators, change((*cluster).RemoveNode)},
		clusterapi.Revoke:        {operators, change((*cluster).Revoke)},
		clusterapi.DeleteService: {operators, change((*cluster).DeleteService)},
		clusterapi.GetIngresses:  {readers, list((*cluster).Ingresses)},
		clusterapi.GetIngress:    {readers, get((*cluster).Ingress)},
		clusterapi.PutIngress:    {operators, s.putIngress},
		clusterapi.DiffIngress:   {operators, s.diffIngress},
		clusterapi.DeleteIngress: {operators, change((*cluster).DeleteIngress)},
		clusterapi.PutService:    {operators, s.putService},
		clusterapi.DiffService:   {operators, diffService},
		clusterapi.CreateToken:   {operators, s.createToken},
		clusterapi.GetTokens:     {operators, list((*cluster).Tokens)},
		clusterapi.GetToken:      {operators, get((*cluster).Token)},
		clusterapi.DeleteToken:   {operators, change((*cluster).DeleteToken)},
		clusterapi.GetSnapshot:   {operators, func(r *request) (any, error) { return r.snapshot() }},
	}
	// Logs may contain secrets, and a diff confirms guessed ones, so viewers get neither.
	for pattern, e := range map[string]endpoint{
		jailapi.PutJail: s.putJail, jailapi.DiffJail: diffJail, jailapi.DeleteJail: deleteJail, jailapi.GetLogs: s.logs, jailapi.DeleteVolume: s.deleteVolume,
	} {
		routes[pattern], routes[onNode(pattern)] = route{operators, e}, route{operators, e}
	}
	for _, pattern := range []string{jailapi.GetJails, jailapi.GetJail, jailapi.GetVolumes, jailapi.GetVolume, jailapi.GetImages} {
		routes[onNode(pattern)] = route{readers, func(r *request) (any, error) { return nil, s.forward(r, pattern) }}
	}
	routes["/"] = route{members, func(*request) (any, error) {
		return nil, scheduler.Errorf(http.StatusNotFound, "the control plane has no such endpoint: use --node, or run the command on the node without --context-file")
	}}
	return routes
}

func (s *server) handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, route := range s.routes() {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
			start := s.env.Now()
			r := &request{req, s.term.Load(), w, pki.PeerOf(req.TLS, start), req.PathValue("name"), req.PathValue("node"), http.StatusOK}
			var body any
			err := s.authorize(r, route.access)
			if err == nil {
				body, err = route.handle(r)
			}
			r.respond(body, err)
			s.requests.WithLabelValues(pattern, strconv.Itoa(r.status)).Observe(s.env.Now().Sub(start).Seconds())
			if route.access == operators && r.peer.Name != "" {
				s.env.Log.Info("request", "user", r.peer.Name, "method", r.Method, "path", r.URL.Path, "status", r.status)
			}
		})
	}
	return mux
}

func (s *server) authorize(r *request, a access) error {
	if r.term == nil || r.ctx.Err() != nil {
		return scheduler.Errorf(http.StatusServiceUnavailable, "%v", cmp.Or(s.health.Ready(), errors.New("lost access to the store, which may lack a quorum or disk space")))
	}
	if a == anyone {
		return nil
	}
	if err := r.cluster.Authenticate(r.peer); err != nil {
		return err
	}
	if !a.allows(r) {
		return scheduler.Errorf(http.StatusForbidden, "%s %s may not use %s", r.peer.Role, r.peer.Name, r.Pattern)
	}
	if r.peer.Role != clusterapi.RoleViewer { // who must not be able to displace nodes
		daemon.MarkAuthenticated(r.Request)
	}
	return nil
}

func (r *request) respond(body any, err error) {
	if err != nil {
		rejected := &scheduler.Error{Status: http.StatusInternalServerError}
		errors.As(err, &rejected)
		r.status, body = rejected.Status, jailapi.Error{Error: err.Error()}
	}
	if body != nil {
		r.w.Header().Set("Content-Type", jailapi.JSON)
		r.w.WriteHeader(r.status)
		_ = json.NewEncoder(r.w).Encode(body) // the client may be gone
	}
}

// Size limits of request bodies.
const maxDocument, maxReport = 256 << 10, 4 << 20

func (r *request) decode(into any, limit int64) error {
	if err := json.NewDecoder(http.MaxBytesReader(r.w, r.Body, limit)).Decode(into); err != nil {
		return scheduler.Errorf(http.StatusBadRequest, "decode the request: %v", err)
	}
	return nil
}

func get[T any](f func(*scheduler.Cluster, string) (T, error)) endpoint {
	return func(r *request) (body any, err error) {
		err = r.do(func(c *scheduler.Cluster) (err error) {
			body, err = f(c, r.name)
			return err
		})
		return body, err
	}
}

func list[T any](f func(*scheduler.Cluster) []T) endpoint {
	return get(func(c *scheduler.Cluster, _ string) ([]T, error) { return f(c), nil })
}

func change(f func(*scheduler.Cluster, string) (bool, error)) endpoint {
	return get(func(c *scheduler.Cluster, name string) (clusterapi.Change, error) {
		c.Fence()
		changed, err := f(c, name)
		return clusterapi.Change{Changed: changed}, err
	})
}

func (s *server) join(r *request) (any, error) {
	var join clusterapi.JoinRequest
	if err := r.decode(&join, 4<<10); err != nil {
		return nil, err
	}
	var grant clusterapi.Grant
	var role string
	err := r.do(func(c *scheduler.Cluster) (err error) {
		role, grant.Subnet, err = c.Join(join, s.env.Now())
		return err
	})
	if err == nil {
		s.env.Log.Info("joined", "role", role, "name", join.Name)
		grant.Certificate, err = s.ca.Sign(join.PublicKey, role, join.Name, s.env.Now())
	}
	return grant, err
}

func (s *server) renew(r *request) (any, error) {
	certificate, err := s.ca.Sign(r.peer.Key, r.peer.Role, r.peer.Name, s.env.Now())
	return clusterapi.Grant{Certificate: certificate}, err
}

func (s *server) createToken(r *request) (any, error) {
	var token clusterapi.TokenRequest
	if err := r.decode(&token, maxDocument); err != nil {
		return nil, err
	}
	return s.newToken(r.term, r.peer.Name, token)
}

// heartbeat waits for neither the scheduler nor the store.
func (s *server) heartbeat(r *request) (any, error) {
	var h clusterapi.Heartbeat
	err := r.decode(&h, maxReport)
	if err != nil {
		return nil, err
	}
	response, err := r.cluster.Heartbeat(r.name, h)
	if err != nil {
		return nil, err
	}
	if response.Assignments != nil && s.settings.Store == "etcd" { // every new leader sends assignments
		response.Servers = s.settings.Advertise
	}
	r.w.Header().Set("Content-Type", jailapi.JSON)
	for _, part := range response.JSON() {
		_, _ = r.w.Write(part) // the node repeats its request
	}
	return nil, nil
}
