package jailapi

import (
	"errors"
	"net/http"
	"time"
)

// Endpoints returns the whole API. Agents and control planes serve nothing else, and refuse every caller
// that a row does not name.
func Endpoints() []Endpoint {
	const readers = Operator | Viewer

	return []Endpoint{
		{Pattern: GetJails, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: GetJail, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: GetUsage, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: PutJail, Callers: Local | Operator, Route: NodeScoped},
		{Pattern: DeleteJail, Callers: Local | Operator, Route: NodeScoped},
		{Pattern: RestartJail, Callers: Local | Operator, Route: ToJail},
		{Pattern: ExecJail, Callers: Local | Operator, Route: ToJail, Response: Upgraded},
		{Pattern: StopJail, Callers: Local | Operator, Route: ToJail},
		{Pattern: StartJail, Callers: Local | Operator, Route: ToJail},
		{Pattern: SignalJail, Callers: Local | Operator, Route: ToJail},
		{Pattern: Shutdown, Callers: Local},

		// Logs may contain secrets, and a diff confirms guessed ones, so viewers get neither.
		{Pattern: GetLogs, Callers: Local | Operator, Route: ToJail, Response: Streamed},
		{Pattern: DiffJail, Callers: Local | Operator, Route: NodeScoped},

		{Pattern: PullSet, Callers: Local | Operator, Route: NodeScoped, Response: Streamed},
		{Pattern: CheckSet, Callers: Local | Operator, Route: NodeScoped},
		{Pattern: LockApplication, Callers: Local | Operator, Response: Streamed},

		{Pattern: BeginRelease, Callers: Local, Response: Streamed},
		{Pattern: GetRelease, Callers: Local},
		{Pattern: CompleteRelease, Callers: Local},
		{Pattern: RollBackRelease, Callers: Local},

		{Pattern: GetImages, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: PullImage, Callers: Local, Response: Streamed},
		{Pattern: ImportImage, Callers: Local, Response: LongRunning},
		{Pattern: DeleteImage, Callers: Local},
		{Pattern: PruneImages, Callers: Local},
		{Pattern: ResolveImage, Callers: ControlPlane},
		{Pattern: PrepareJail, Callers: ControlPlane, Response: Streamed},

		{Pattern: GetSecrets, Callers: Local | readers},
		{Pattern: GetSecret, Callers: Local | readers},
		{Pattern: PutSecret, Callers: Local | Operator},
		{Pattern: DiffSecret, Callers: Local | Operator},
		{Pattern: DeleteSecret, Callers: Local | Operator},

		{Pattern: GetHost, Callers: Local},
		{Pattern: GetVolumes, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: GetVolume, Callers: Local | readers, Route: ToNamedNode},
		{Pattern: DeleteVolume, Callers: Local | Operator, Route: ToVolume},
		{Pattern: SetVolumeOwner, Callers: Local},
		{Pattern: GetSnapshots, Callers: Local | readers, Route: ToVolume},
		{Pattern: TakeSnapshot, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: DeleteSnapshot, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: RestoreVolume, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: ExportVolume, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: ImportVolume, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},

		{Pattern: GetBackups, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: TakeBackup, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: RestoreBackup, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: VerifyBackup, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: FindBackups, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},
		{Pattern: PromoteVolume, Callers: Local | Operator, Route: ToVolume, Response: LongRunning},

		{Pattern: GetMoves, Callers: readers},
		{Pattern: GetMove, Callers: readers},
		{Pattern: MoveVolume, Callers: Operator},
		{Pattern: CancelMove, Callers: Operator},
		{Pattern: SendVolume, Callers: MoveTarget, Response: LongRunning},

		{Pattern: GetServices, Callers: readers},
		{Pattern: GetService, Callers: readers},
		{Pattern: GetRevisions, Callers: readers},
		{Pattern: PutService, Callers: Operator},
		{Pattern: DiffService, Callers: Operator},
		{Pattern: DeleteService, Callers: Operator},
		{Pattern: ScaleService, Callers: Operator},
		{Pattern: UndoService, Callers: Operator},
		{Pattern: RestartService, Callers: Operator},

		{Pattern: GetIngresses, Callers: Local | readers},
		{Pattern: GetIngress, Callers: Local | readers},
		{Pattern: PutIngress, Callers: Local | Operator},
		{Pattern: DiffIngress, Callers: Local | Operator},
		{Pattern: DeleteIngress, Callers: Local | Operator},

		{Pattern: GetNodes, Callers: readers},
		{Pattern: GetNode, Callers: readers},
		{Pattern: CordonNode, Callers: Operator},
		{Pattern: UncordonNode, Callers: Operator},
		{Pattern: DrainNode, Callers: Operator},
		{Pattern: ApproveNode, Callers: Operator},
		{Pattern: LabelNode, Callers: Operator},
		{Pattern: DeclareLost, Callers: Operator},
		{Pattern: DeleteNode, Callers: Operator},
		{Pattern: PostHeartbeat, Callers: NamedNode},
		{Pattern: GetNeededImages, Callers: NamedNode},
		{Pattern: AcquireLease, Callers: NamedNode},
		{Pattern: ReleaseLease, Callers: NamedNode},

		{Pattern: Join, Callers: Anonymous},
		{Pattern: Renew, Callers: Members},
		{Pattern: GetIdentities, Callers: Operator},
		{Pattern: GetIdentity, Callers: Operator},
		{Pattern: Revoke, Callers: Operator},
		{Pattern: GetTokens, Callers: Operator},
		{Pattern: GetToken, Callers: Operator},
		{Pattern: CreateToken, Callers: Operator},
		{Pattern: DeleteToken, Callers: Operator},

		{Pattern: GetEvents, Callers: readers},
		{Pattern: BackUpStore, Callers: Operator},
	}
}

// Lookup returns the endpoint with a pattern. An unknown one allows no caller.
func Lookup(pattern string) Endpoint {
	for _, e := range Endpoints() {
		if e.Pattern == pattern {
			return e
		}
	}

	return Endpoint{Pattern: pattern}
}

// An Endpoint says who may send a request, who answers it, and how long that may take.
type Endpoint struct {
	Pattern  string // method and path, as for [net/http.ServeMux]
	Callers  Callers
	Route    Route
	Response ResponseKind
}

// Allows reports whether at least one of the callers may use the endpoint. A [ControlPlane] may also use
// those that it forwards.
func (e Endpoint) Allows(callers Callers) bool {
	allowed := e.Callers
	if e.Route.forwards() && allowed&ClusterCallers != 0 {
		allowed |= ControlPlane
	}

	return allowed&callers != 0
}

// HeaderTimeout returns how long a client waits for a response to begin: usual, or 0 for no limit.
func (e Endpoint) HeaderTimeout(usual time.Duration) time.Duration {
	if e.Response == LongRunning {
		return 0
	}

	return usual
}

// LiftDeadlines removes those deadlines of a server that the endpoint may exceed. Call it after authorization.
func (e Endpoint) LiftDeadlines(w http.ResponseWriter) error {
	control := http.NewResponseController(w)

	switch e.Response {
	case LongRunning:
		return errors.Join(control.SetReadDeadline(time.Time{}), control.SetWriteDeadline(time.Time{}))
	case Streamed:
		return control.SetWriteDeadline(time.Time{})
	default:
		return nil
	}
}

// Callers is the set of roles that may use an [Endpoint], such as operators and nodes. Each role connects through one
// listener, so the set also decides on which listeners the endpoint is served.
type Callers uint

// The roles.
const (
	Local Callers = 1 << iota // at an agent's socket: root, or the agent's user

	ControlPlane // at a node's address
	MoveTarget   // at a node's address: another node, which the handler must match with a move

	Operator  // at a control plane, like all below
	Viewer    // must learn no secret, and change nothing
	AnyNode   // any node of the cluster
	NamedNode // the node whose {name} is in the path
	Anonymous // needs no certificate

	// Members have joined the cluster.
	Members = Operator | Viewer | AnyNode
	// ClusterCallers are all callers of a control plane.
	ClusterCallers = Members | NamedNode | Anonymous
)

// A Route says whether a control plane answers a request itself, or to which node it forwards the request. The path of
// a forwarded request may name the node with the prefix /nodes/{node}.
type Route int

// The routes.
const (
	NotRouted   Route = iota // the control plane
	NodeScoped               // the control plane, for a jail on the node of the prefix
	ToNamedNode              // the node of the prefix; without one the control plane, if it knows the answer
	ToJail                   // the node of the jail {name}
	ToVolume                 // the node of the volume {name}
)

func (r Route) forwards() bool { return r == ToNamedNode || r == ToJail || r == ToVolume }

// A ResponseKind says which timeouts apply to an endpoint.
type ResponseKind int

// The kinds of responses.
const (
	// Bounded is complete within ResponseTimeout.
	Bounded ResponseKind = iota
	// Streamed begins within ResponseTimeout, and may continue without end.
	Streamed
	// Upgraded has status 101 within ResponseTimeout. The connection then carries Frames.
	Upgraded
	// LongRunning takes as long as the data or a repository needs. The request is cancelled if its client
	// disconnects, and is never repeated at another control plane.
	LongRunning
)
