// Package clusterapi defines the messages between a jail control plane, its nodes and the CLI. For example, a node
// sends a [Heartbeat] every two seconds, and gets an [Update] with the jails that it has to run. The HTTP endpoints
// that carry these messages are in package jailapi.
package clusterapi

import (
	"net/netip"
	"time"

	"github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// Roles of certificates.
const (
	RoleControlPlane = "controlplane"
	RoleNode         = "node"
	RoleOperator     = "operator"
	RoleViewer       = "viewer"
)

// ServerName is the name in the certificate of every control plane.
const ServerName = "api"

// Labels that mark a jail as owned by a cluster.
const (
	ClusterLabel    = "keel.tlspu.io/cluster"
	GenerationLabel = "keel.tlspu.io/generation"
	ServiceLabel    = "keel.tlspu.io/service" // only on replicas
)

// SubnetBits is the prefix length of a node's subnet.
const SubnetBits = 24

// Domain is the DNS zone of services.
const Domain = "svc.keel"

// DNSAddress returns the address at which every node serves DNS to its jails.
func DNSAddress(services netip.Prefix) netip.Addr { return services.Addr().Next() }

// A TokenRequest requests a single-use join token.
type TokenRequest struct {
	Role string        `json:"role"`
	TTL  time.Duration `json:"ttl"`
	// Node limits a node token to this name, and lets it replace the key of an existing node.
	Node string `json:"node,omitempty"`
}

// A Token is the status of a join token. Its ID is the start of the SHA-256 of its secret.
type Token struct {
	ID        string    `json:"id"`
	Role      string    `json:"role"`
	Expires   time.Time `json:"expires"`
	CreatedBy string    `json:"createdBy"`
	UsedBy    string    `json:"usedBy"`
}

// A JoinRequest exchanges a token for a certificate. Only nodes set Host and TunnelKey.
type JoinRequest struct {
	NodeInfo

	Secret    string       `json:"secret"`
	Name      string       `json:"name"`
	PublicKey []byte       `json:"publicKey"`
	TunnelKey TunnelKey    `json:"tunnelKey,omitempty"`
	Subnet    netip.Prefix `json:"subnet"` // of a node that joins again
}

// An IssuedCertificate is the control plane's response when a node or user joins the cluster, or renews its
// certificate.
type IssuedCertificate struct {
	Certificate []byte       `json:"certificate"`
	Subnet      netip.Prefix `json:"subnet"`
}

// An Identity is a node or user that has joined the cluster, with its role and its public key. The control plane
// accepts a certificate with this name only if the certificate has this key.
type Identity struct {
	Name    string `json:"name"`
	Role    string `json:"role"`
	Key     string `json:"key"` // fingerprint
	Revoked bool   `json:"revoked"`
}

// A Position identifies a point in the history of the control plane's store, like a term and an index in Raft. A term
// lasts from a control plane's start or election until it stops leading.
type Position struct {
	Term     string `json:"term"`
	Revision uint64 `json:"revision"`
}

// A Heartbeat tells the control plane that a node is alive, and which versions of the [Assignments] and the [Network]
// the node already has.
type Heartbeat struct {
	Capability  int            `json:"capability"` // the agent's [jail.CapabilityVersion]
	Address     netip.AddrPort `json:"address"`
	Store       Position       `json:"store"` // from the last Update that had one
	Assignments Position       `json:"assignments"`
	Network     Position       `json:"network"`
	NetworkHash string         `json:"networkHash"`
	Subnets     uint64         `json:"subnets"`              // see Network.SubnetsHash
	ReportBase  string         `json:"reportBase,omitempty"` // the hash of the report that a delta applies to
	ReportHash  string         `json:"reportHash"`
	Report      *Report        `json:"report,omitempty"` // nil if unchanged
}

// Resources are an amount of CPU, in percent of a core, and of memory, in bytes.
type Resources struct {
	CPU    int64 `json:"cpu"`
	Memory int64 `json:"memory"`
}

// Plus returns the sum.
func (r Resources) Plus(other Resources) Resources {
	return Resources{CPU: r.CPU + other.CPU, Memory: r.Memory + other.Memory}
}

// Minus returns the difference, which may be negative.
func (r Resources) Minus(other Resources) Resources {
	return Resources{CPU: r.CPU - other.CPU, Memory: r.Memory - other.Memory}
}

// A Report is the part of a [Heartbeat] in which a node describes itself: its capacity, images, volumes and jails.
type Report struct {
	Delta    *Delta               `json:"delta,omitempty"`
	Synced   Position             `json:"synced"` // the assignments that the node last acted on
	Platform string               `json:"platform"`
	Hostname string               `json:"hostname,omitempty"` // as in its locks on backup repositories
	Capacity Resources            `json:"capacity"`
	Disk     jailapi.Disk         `json:"disk,omitzero"` // rounded, so that it rarely changes
	Images   []string             `json:"images"`        // names and digests
	Volumes  []jailapi.Volume     `json:"volumes"`
	Jails    map[string]JailState `json:"jails"`
	Errors   map[string]string    `json:"errors"` // rejected assignments, by jail
	Problem  string               `json:"problem"`
	Pulls    map[string]Pull      `json:"pulls,omitempty"` // for the Images of the assignments

	Ingress IngressReport `json:"ingress,omitzero"`

	BrokenPaths []BrokenPath `json:"brokenPaths,omitempty"`
	Encrypted   bool         `json:"encrypted,omitempty"` // as in the last Network that it has received
	NoTunnel    string       `json:"noTunnel,omitempty"`  // see Host; from the start of the agent

	Transfers map[string]TransferState `json:"transfers,omitempty"` // for those of the assignments
}

// A Pull is the state of an image that a node fetches before an update.
type Pull struct {
	Done  bool   `json:"done,omitempty"`
	Bytes int64  `json:"bytes,omitempty"` // downloaded so far
	Error string `json:"error,omitempty"`
}

// JailState describes one jail in a Report. Generation is 0 if the cluster does not own it.
type JailState struct {
	Generation uint64             `json:"generation"`
	Ports      []jail.Port        `json:"ports,omitempty"`
	Status     jailapi.JailStatus `json:"status"`
	Access     *jail.Access       `json:"access,omitempty"` // nil for the zero value
	Image      string             `json:"image,omitempty"`  // its pinned reference; only if it has volumes
}

// An Update is the response to a Heartbeat. Sections that the node already has are nil.
type Update struct {
	Interval    time.Duration `json:"interval"`
	NeedReport  bool          `json:"needReport,omitempty"`
	Store       Position      `json:"store,omitzero"` // with Assignments or Network: the state that they come from
	Assignments *Assignments  `json:"assignments,omitempty"`
	Servers     []string      `json:"servers,omitempty"` // with Assignments: all control planes, if there are several
	Network     *Network      `json:"network,omitempty"`

	// PendingApproval takes the place of all other sections.
	PendingApproval *PendingApproval `json:"pendingApproval,omitempty"`
}

// A PendingApproval replaces the assignments in an [Update] while a node is [AwaitingApproval]. That happens when the
// control plane was restored from a backup that is older than the node's state. The node leaves its jails alone, and
// only stops routing to the Fenced subnets.
type PendingApproval struct {
	Reason string `json:"reason"`
	// Fenced are the subnets of the nodes that were revoked, removed or declared lost since the restore.
	Fenced []netip.Prefix `json:"fenced,omitempty"`
}

// Assignments lists the jails and Ingresses that a node must run, as of a Position of the store. If Delta is set,
// Jails has only the changes since the node's last heartbeat.
type Assignments struct {
	Delta    *Delta                `json:"delta,omitempty"`
	Position Position              `json:"position"`
	Jails    map[string]Assignment `json:"jails"`

	Ingresses map[string]IngressAssignment `json:"ingresses,omitempty"`

	// Images are references that the node must pull, because an update will need them.
	Images []string `json:"images,omitempty"`
	// Logins are the registry credentials for the Images, by image reference.
	Logins map[string]jail.Logins `json:"logins,omitempty"`

	// Transfers tell the node which volumes to send or receive, by the ID of the move.
	Transfers map[string]Transfer `json:"transfers,omitempty"`

	// Volumes says where the primary is, for each volume that the node has a copy of or that its jails need.
	Volumes map[string]VolumeAssignment `json:"volumes,omitempty"`
	// LostHosts are the host names that only lost nodes have.
	LostHosts []string `json:"lostHosts,omitempty"`
}

// An Assignment tells a node to run one version of a jail. Each version has another Generation, but a higher number
// does not mean a later version.
type Assignment struct {
	Generation uint64     `json:"generation"`
	Recreate   bool       `json:"recreate"`
	Jail       *jail.Jail `json:"jail,omitempty"` // nil if it is withheld

	// Secrets has only the keys that Jail refers to.
	Secrets jail.BoundSecrets `json:"secrets,omitzero"`

	// Volumes hold data. The agent must not create the jail while one of them is missing.
	Volumes []string `json:"volumes,omitempty"`

	// Withheld says why the agent gets no document. It must leave the jail as it is.
	Withheld string `json:"withheld,omitempty"`
}

// Network has the routes and services that every node provides.
type Network struct {
	Delta       *Delta                     `json:"delta,omitempty"`
	Hash        string                     `json:"hash"` // of the complete Routes, Services and Groups
	Position    Position                   `json:"position"`
	ClusterCIDR netip.Prefix               `json:"clusterCIDR"`
	ServiceCIDR netip.Prefix               `json:"serviceCIDR"`
	Routes      map[netip.Prefix]NodeRoute `json:"routes"`
	// Encrypted is true if the Routes lead through WireGuard.
	Encrypted bool `json:"encrypted,omitempty"`

	// Services also has the standalone jails with aliases, as jail/NAME, with only Addresses and Aliases.
	Services map[string]Endpoints `json:"services"`

	// Groups are keyed by GroupKey. None has the zero Access.
	Groups map[string]Group `json:"groups,omitempty"`
}

// Endpoints are the virtual address of a service and its replicas, in ascending order.
type Endpoints struct {
	// VIP has the service's first TCP port, and so have Replicas and Standby. Without one, it is 0.
	VIP netip.AddrPort `json:"vip"`
	// OtherPorts are the remaining ones of the VIP and of each replica.
	OtherPorts []Port `json:"otherPorts,omitempty"`
	// Replicas are the ready ones. While there is none, those that would be Standby take their place.
	Replicas []netip.AddrPort `json:"replicas"`
	// Standby replicas may still work, such as those of an unreachable node. They keep their connections,
	// and get new ones while none of the Replicas can be reached.
	Standby []netip.AddrPort `json:"standby,omitempty"`
	// Kernel is true if the service's dataPath is [jail.Kernel].
	Kernel bool `json:"kernel,omitempty"`
	// Addresses are the IP addresses of all replicas, ready or not, by their index. An unknown one is the zero
	// value, and the last one never is.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Aliases are further names of the service in the DNS zone, such as db.shop.
	Aliases []string `json:"aliases,omitempty"`
	// Access decides who may use the VIP.
	Access jail.Access `json:"access,omitzero"`
}

// A Port is one port of a service.
type Port struct {
	Number uint16 `json:"number"`
	UDP    bool   `json:"udp,omitempty"`
}

// Headless reports whether the service has no port. Its name then leads straight to its replicas, and
// nodes do not serve its VIP.
func (e Endpoints) Headless() bool { return e.VIP.Port() == 0 && len(e.OtherPorts) == 0 }

// Ports returns all ports of the service. The first is the port in VIP.
func (e Endpoints) Ports() []Port {
	if e.VIP.Port() == 0 {
		return e.OtherPorts
	}

	return append([]Port{{Number: e.VIP.Port()}}, e.OtherPorts...)
}

// OnPort returns a copy of the addresses in which each has the given port.
func OnPort(addresses []netip.AddrPort, port uint16) (moved []netip.AddrPort) {
	for _, address := range addresses {
		moved = append(moved, netip.AddrPortFrom(address.Addr(), port))
	}

	return moved
}

// An Image is an image reference that is pinned to a digest, such as nginx@sha256:…, so that all replicas run the same
// content.
type Image struct {
	Ref      string `json:"ref"`                // with a digest, unless it is a base image
	Platform string `json:"platform,omitempty"` // empty: any
	Local    string `json:"local,omitempty"`    // if set, nodes cannot pull it and must list this
}

// A Preparation asks a node to check a jail and pull its image, before the jail is assigned to any node. It has only
// the fields of the spec that this needs.
type Preparation struct {
	// Spec has only the pinned image, and what the jail needs of its host.
	Spec   jail.Spec   `json:"spec"`
	Logins jail.Logins `json:"logins,omitempty"`
}

// A ResolvedImage is a node's answer to jailapi.ResolveImage: the digest that a tag stands for, and the image's VOLUME
// paths.
type ResolvedImage struct {
	Image

	Volumes []string `json:"volumes,omitempty"` // the paths of VOLUME
}

// States of a node.
const (
	Alive            = "Alive"
	Dead             = "Dead"             // it is unreachable or revoked; its jails may still run
	Unknown          = "Unknown"          // the control plane is waiting for its first heartbeat
	AwaitingApproval = "AwaitingApproval" // it has seen a newer store than the current one
)

// A Node is the status of a host.
type Node struct {
	Name       string    `json:"name"`
	Status     string    `json:"status"`
	Cordoned   bool      `json:"cordoned"`
	Address    string    `json:"address"`
	Subnet     string    `json:"subnet"`
	Platform   string    `json:"platform"`
	Capability int       `json:"capability"` // of its agent; 0 before the first heartbeat
	Capacity   Resources `json:"capacity"`
	Committed  Resources `json:"committed"`
	Jails      []string  `json:"jails"`
	Images     []string  `json:"images"`
	Leaving    []string  `json:"leaving"`   // jails that have yet to be moved away or removed
	Unmanaged  []string  `json:"unmanaged"` // jails that the cluster does not own
	Ingresses  []string  `json:"ingresses"` // those that it serves, even if a restored store lacks them
	Message    string    `json:"message"`

	Labels map[string]string `json:"labels,omitempty"`

	// Disk is as the node has last reported it.
	Disk jailapi.Disk `json:"disk,omitzero"`

	// ApprovalObstacle says why a node that is AwaitingApproval cannot be approved yet.
	ApprovalObstacle string `json:"approvalObstacle,omitempty" yaml:"approvalObstacle,omitempty"`

	// Lost is true from an operator's declaration until the node has returned and stopped its surplus jails.
	Lost bool `json:"lost,omitempty"`

	// BrokenPaths are the failed connectivity tests to other live nodes. Message sums them up.
	BrokenPaths []BrokenPath `json:"brokenPaths,omitempty" yaml:"brokenPaths,omitempty"`
}

// A LabelRequest changes some labels of a node, and keeps the others.
type LabelRequest struct {
	Set    map[string]string `json:"set,omitempty"`
	Remove []string          `json:"remove,omitempty"`
}

// A Service is the status of a service.
type Service struct {
	Name      string            `json:"name"`
	Labels    map[string]string `json:"labels,omitempty"`
	Address   string            `json:"address"` // with the first TCP port; empty without any port
	Ports     []string          `json:"ports"`   // such as 53/UDP
	Replicas  int               `json:"replicas"`
	Updated   int               `json:"updated"`
	Endpoints []string          `json:"endpoints"`
	// Converged is true if exactly the declared replicas are ready, have proved themselves, and nodes
	// route to them.
	Converged bool   `json:"converged"`
	Message   string `json:"message"`
	Revision  int    `json:"revision"`
	// Failure says why the last update has failed. It stays until the service is applied again.
	Failure  string `json:"failure,omitempty"`
	Deleting bool   `json:"deleting,omitempty"`
	// Volumes and DependsOn are copied from the service's template.
	Volumes   []jail.Volume     `json:"volumes,omitempty"`
	DependsOn []jail.Dependency `json:"dependsOn,omitempty"`
}

// A ScaleRequest changes the number of replicas of a service, and nothing else.
type ScaleRequest struct {
	Replicas int `json:"replicas"`
}

// A Change is the response to a request that applies or edits an object. It says whether the stored object has changed.
type Change struct {
	Changed bool `json:"changed"`
}

// SingleServerAddress is that of a control plane which only its own host can reach.
const SingleServerAddress = "127.0.0.1:7620"
