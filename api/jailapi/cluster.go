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
	BackUpStore   = "GET /snapshot"
	// ResolveImage is served by nodes, which have the registry credentials. The body is empty, or
	// the jail.Logins of a spec.
	ResolveImage = "POST /images/{name}/resolve"
	// PrepareJail has a node check a clusterapi.Preparation, and pull its image. The response is as for PullSet.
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

// The endpoints for Ingresses.
const (
	GetIngresses  = "GET /ingresses"
	GetIngress    = "GET /ingresses/{name}"
	PutIngress    = "PUT /ingresses/{name}"
	DiffIngress   = "POST /ingresses/{name}/diff"
	DeleteIngress = "DELETE /ingresses/{name}"
)

// The endpoints for moving volumes. {name} is a volume.
const (
	// MoveVolume takes a MoveRequest, and returns the Move that it has begun or that is under way.
	MoveVolume = "POST /volumes/{name}/move"
	// GetMove returns the last Move of a volume.
	GetMove = "GET /volumes/{name}/move"
	// GetMoves lists the []Move that are under way, and the last one of each volume, the oldest first.
	GetMoves = "GET /moves"
	// CancelMove ends a move whose target has not taken over yet, and returns it.
	CancelMove = "DELETE /volumes/{name}/move"
	// SendVolume is served by the source of the move ?move=, and only to its target. The response is the
	// stream of volumefs.Send.
	SendVolume = "GET /volumes/{name}/transfer"
)

// The endpoints that let one node at a time create a backup repository. {name} is that node. Both take a
// LeaseRequest, and return the Lease as it is afterwards.
const (
	// AcquireLease does not wait if another node holds the lease. For its holder, it renews it.
	AcquireLease = "PUT /nodes/{name}/lease"
	// ReleaseLease has no effect on the lease of another node.
	ReleaseLease = "DELETE /nodes/{name}/lease"
)

// GetNeededImages returns a []string: the digests of the images that a node must keep for a failover or a rollback.
const GetNeededImages = "GET /nodes/{name}/needed-images"
