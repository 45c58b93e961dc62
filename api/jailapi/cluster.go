package jailapi

// The endpoints that only exist in a cluster. The types of their bodies are in package clusterapi.
const (
	Join          = "POST /join"
	Renew         = "POST /renew"
	PostHeartbeat = "POST /nodes/{name}/heartbeat"
	GetNodes      = "GET /nodes"
	GetNode       = "GET /nodes/{name}"
	DeleteNode    = "DELETE /nodes/{name}"
	CordonNode    = "POST /nodes/{name}/cordon"
	UncordonNode  = "POST /nodes/{name}/uncordon"
	DrainNode     = "POST /nodes/{name}/drain"
	ApproveNode   = "POST /nodes/{name}/approve"
	DeclareLost   = "POST /nodes/{name}/lost"
	LabelNode     = "POST /nodes/{name}/labels"
	GetServices   = "GET /services"
	GetService    = "GET /services/{name}"
	PutService    = "PUT /services/{name}"
	DiffService   = "POST /services/{name}/diff"
	DeleteService = "DELETE /services/{name}"
	CreateToken   = "POST /tokens"
	GetTokens     = "GET /tokens"
	GetToken      = "GET /tokens/{name}"
	DeleteToken   = "DELETE /tokens/{name}"
	GetIdentities = "GET /identities"
	GetIdentity   = "GET /identities/{name}"
	Revoke        = "POST /identities/{name}/revoke"
	// GetClusterHealth returns a clusterapi.Health. The control plane probes its members for each request.
	GetClusterHealth = "GET /health"
	// ResolveImage asks a node to resolve an image reference to a digest. Nodes serve this endpoint because they have
	// the registry credentials. The body is empty, or contains the jail.Logins of a spec.
	ResolveImage = "POST /images/{name}/resolve"
	// PrepareJail asks a node to check whether it could run a jail, and to pull the jail's image. The body is a
	// clusterapi.Preparation. The response is the same as for PullSet.
	PrepareJail = "POST /jails/{name}/prepare"
)

// The endpoints for the updates of services, and for events.
const (
	GetRevisions   = "GET /services/{name}/revisions"
	ScaleService   = "POST /services/{name}/scale"
	UndoService    = "POST /services/{name}/undo"
	RestartService = "POST /services/{name}/restart"
	GetEvents      = "GET /events"
)

// The endpoints for Ingresses. Both control planes and the agents of single hosts serve them.
const (
	// GetIngresses lists all Ingresses. The response is a []clusterapi.Ingress.
	GetIngresses = "GET /ingresses"
	// GetIngress returns the status of one Ingress. The response is a clusterapi.Ingress.
	GetIngress = "GET /ingresses/{name}"
	// PutIngress stores a document of kind Ingress. The response is a clusterapi.Change.
	PutIngress = "PUT /ingresses/{name}"
	// DiffIngress compares a document with the stored Ingress, without changing anything. The response is a Comparison.
	DiffIngress = "POST /ingresses/{name}/diff"
	// DeleteIngress deletes an Ingress. The response is a clusterapi.Change.
	DeleteIngress = "DELETE /ingresses/{name}"
)

// The endpoints for moving volumes between nodes. {name} is the name of a volume.
const (
	// MoveVolume begins to move a volume to another node. The body is a MoveRequest. The response is the new Move, or
	// the Move that is already under way.
	MoveVolume = "POST /volumes/{name}/move"
	// GetMove returns the last Move of a volume.
	GetMove = "GET /volumes/{name}/move"
	// GetMoves lists the moves that are under way, and the last move of each volume. The response is a []Move, oldest
	// first.
	GetMoves = "GET /moves"
	// CancelMove cancels a move, which is only possible until the target node has taken over. The response is the Move.
	CancelMove = "DELETE /volumes/{name}/move"
	// SendVolume streams a volume from the source node of a move to the target node. ?move= identifies the move, and
	// the source refuses every caller except that move's target. The response is the stream that volumefs.Send writes.
	SendVolume = "GET /volumes/{name}/transfer"
)

// The endpoints for the lease that lets only one node at a time create a backup repository. {name} is the name of the
// calling node. The body of both requests is a LeaseRequest, and the response is the resulting Lease.
const (
	// AcquireLease acquires the lease, or renews it if the node already holds it. If another node holds the lease, the
	// request returns without waiting.
	AcquireLease = "PUT /nodes/{name}/lease"
	// ReleaseLease gives up the lease. The request has no effect if another node holds the lease.
	ReleaseLease = "DELETE /nodes/{name}/lease"
)

// GetNeededImages returns a []string: the digests of the images that a node must keep for a failover or a rollback.
const GetNeededImages = "GET /nodes/{name}/needed-images"
