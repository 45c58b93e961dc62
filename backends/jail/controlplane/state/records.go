package state

import (
	"net/netip"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/pki"
)

// The keys of the records that exist once.
const (
	// MetaKey holds a [Meta]. A leader writes it first, so its version is that of the whole store.
	MetaKey = "meta"
	// PositionKey holds the [clusterapi.Position] of the last write.
	PositionKey = "position"
	// CAKey holds the [pki.Credentials] of the certificate authority.
	CAKey = "ca"
	// RestoringKey holds an empty record while the restore of a snapshot is incomplete.
	RestoringKey = "restoring"
)

// The prefixes of the other keys. A name follows, or for a token the fingerprint of its secret.
const (
	NodePrefix     = "node/"
	JailPrefix     = "jail/"
	ServicePrefix  = "service/"
	IngressPrefix  = "ingress/"
	VolumePrefix   = "volume/"
	SecretPrefix   = "secret/"
	IdentityPrefix = "identity/"
	TokenPrefix    = "token/"
	ServingPrefix  = "serving/"  // and the name of a node
	AccessPrefix   = "access/"   // and the name of a node
	RevisionPrefix = "revision/" // and SERVICE/NUMBER
	TagsPrefix     = "tags/"     // and the name of an application
	EventPrefix    = "event/"    // and its place in a ring of MaxEvents
)

// Records is the decoded content of a store. Each map is keyed by the store's key without its prefix, which is usually
// the object's name.
type Records struct {
	Meta          *Meta // nil until the first term has begun
	Position      clusterapi.Position
	CA            pki.Credentials
	Restoring     bool
	Relocation    *Relocation // nil unless one was interrupted
	FencedSubnets FencedRecord
	Nodes         map[string]NodeRecord
	Jails         map[string]JailRecord
	Services      map[string]ServiceRecord
	Ingresses     map[string]IngressRecord
	Volumes       map[string]VolumeRecord
	Moves         map[string]MoveRecord
	Secrets       map[string]SecretRecord
	Identities    map[string]clusterapi.Identity
	Tokens        map[string]TokenRecord
	Serving       map[string]ServingRecord
	Access        map[string]AccessRecord
	Revisions     map[string]RevisionRecord
	Tags          map[string]TagsRecord
	Events        map[string]clusterapi.Event
}

// Meta is the stored record about the cluster itself: its address ranges, its earlier terms, and its last restore.
type Meta struct {
	Ranges
	History History `json:"history"`
	// Era grows with each restore, and tells a control plane from its successor. It is 0 before the first, and then
	// usually the Unix time of the last.
	Era int64 `json:"era,omitzero"`
}

// A NodeRecord is the stored record of a node that has joined the cluster.
type NodeRecord struct {
	Name     string         `json:"name"`
	Address  netip.AddrPort `json:"address"`
	Subnet   netip.Prefix   `json:"subnet"`
	Cordoned bool           `json:"cordoned,omitzero"`
	Draining bool           `json:"draining,omitzero"`

	// TunnelKey only changes with a token, so a node cannot take that of another later.
	TunnelKey clusterapi.TunnelKey `json:"tunnelKey,omitzero"`

	// NoTunnel is why the node has last said that it cannot run WireGuard, if so.
	NoTunnel string `json:"noTunnel,omitzero"`

	// Hostname is what the node has last reported.
	Hostname string `json:"hostname,omitzero"`

	// Labels come from operators only. A node that chose its own would choose the Secrets that it gets.
	Labels Labels `json:"labels,omitzero"`

	// Approved is a position that the store lacks, and that an operator let the node leave.
	Approved clusterapi.Position `json:"approved,omitzero"`

	// Capability is the capability version of the agent's last heartbeat, or 0 before the first.
	Capability int `json:"capability,omitzero"`

	// UnreachableSince is when it was declared dead. It is stored so that a new leader does not wait anew.
	UnreachableSince time.Time `json:"silentSince,omitzero"`

	// Lost is set by an operator, and ends when the node has returned and stopped its surplus jails.
	Lost bool `json:"lost,omitzero"`

	// Restored is set by the restore of a backup, until the node follows this store. Only such a
	// node is believed if it claims jails that the store lacks.
	Restored bool `json:"restored,omitzero"`
}

// A ServingRecord lists the replicas that have been ready on a node, and may still run there. It
// tells a new leader the addresses on an unreachable node.
type ServingRecord struct {
	Replicas map[string]netip.Addr `json:"replicas"` // by name
}

// A JailRecord is the stored record of a jail: the current version of its document, and the node that it is assigned
// to.
type JailRecord struct {
	Document   apijail.Jail     `json:"document"`
	Image      clusterapi.Image `json:"image"`
	Node       string           `json:"node,omitzero"`          // empty while it is pending
	Requested  string           `json:"requestedNode,omitzero"` // the node that the operator named
	Generation uint64           `json:"generation"`
	Recreate   bool             `json:"recreate,omitzero"`
	Deleting   bool             `json:"deleting,omitzero"` // until the node confirms that the jail is gone

	// Waiting keeps a standalone jail's document from its node until its dependencies are met.
	Waiting bool `json:"waiting,omitzero"`

	// FailedUpdate is why its node has rolled this generation back, or "". A lost node could not repeat it.
	FailedUpdate string `json:"failedUpdate,omitzero"`

	// Secrets are the [apijail.SecretValues] that this generation runs with.
	Secrets secret.Sealed `json:"secrets,omitzero"`

	// The following fields are only set for a replica of a service.
	Service  string `json:"service,omitzero"`
	Index    int    `json:"index,omitzero"`
	Template uint64 `json:"template,omitzero"` // see ServiceRecord
}

// A ServiceRecord is the stored record of a Service: its document, its pinned image, its virtual IP and the state of
// its rollout.
type ServiceRecord struct {
	Document apijail.Service  `json:"document"`
	Image    clusterapi.Image `json:"image"`
	VIP      netip.Addr       `json:"vip"`
	Template uint64           `json:"template"` // identifies the template with its image and Secrets
	Deleting bool             `json:"deleting,omitzero"`

	// Secrets are the [apijail.SecretValues] of the current revision.
	Secrets secret.Sealed `json:"secrets,omitzero"`

	// Restart is the revision of the last keel rollout restart, or 0. It is part of Template.
	Restart int     `json:"restart,omitzero"`
	Rollout Rollout `json:"rollout,omitzero"`

	// Port is the first TCP port as the replicas of this Template have it. It differs from that of the Document after
	// a change of the port was rolled back.
	Port int `json:"port,omitzero"`

	// Surge is nil for the number of replicas. See [Service.SurgeIndex].
	Surge *int `json:"surge,omitempty"`

	// PassedProbe is nil until replicas of this Template have completed a rollout.
	PassedProbe *PassedProbe `json:"passedProbe,omitempty"`
}

// A PassedProbe is the default readiness probe with which a revision of a service completed its rollout. The revision
// keeps that probe even if an Ingress is added or changed later. A stricter probe could make a rollback to the revision
// fail.
type PassedProbe struct {
	Request *apijail.HTTPGetAction `json:"request,omitempty"` // nil if it was not asked by HTTP
}

// A Rollout is the state of a service's current revision.
type Rollout struct {
	Revision int       `json:"revision"`
	Created  time.Time `json:"created,omitzero"`
	State    string    `json:"state"`            // clusterapi.Progressing, Complete or Halted
	Good     int       `json:"good,omitzero"`    // the last complete revision before it, or 0
	Failure  string    `json:"failure,omitzero"` // of this revision, or of the one that was rolled back
}

// A RevisionRecord is an earlier version of a service's template.
type RevisionRecord struct {
	Service     string           `json:"service"`
	Template    apijail.Template `json:"template"`
	Image       clusterapi.Image `json:"image"`
	Secrets     secret.Sealed    `json:"secrets,omitzero"`
	ID          uint64           `json:"id"` // see ServiceRecord.Template
	Restart     int              `json:"restart,omitzero"`
	Port        int              `json:"port,omitzero"`
	Rollout     Rollout          `json:"rollout"` // as it ended
	PassedProbe *PassedProbe     `json:"passedProbe,omitempty"`
}

// An IngressRecord is the stored record of an Ingress: the current version of its document, its nodes and its
// certificate.
type IngressRecord struct {
	Document   apijail.Ingress `json:"document"`
	Node       string          `json:"node,omitzero"` // empty while it is pending
	Generation uint64          `json:"generation"`
	Deleting   bool            `json:"deleting,omitzero"` // until the node confirms that it no longer serves it

	// Others are the further nodes of a nodeSelector, in order. Node orders the certificate for all.
	Others []string `json:"others,omitempty"`
	// Waiting puts off the first order until they can pass on its challenges.
	Waiting bool `json:"waiting,omitzero"`
	// Certificate is the last one that was ordered, with its key, in PEM.
	Certificate secret.Sealed `json:"certificate,omitzero"`
}

// A VolumeRecord stores which node has the primary copy of a volume. It outlives the jails that use the volume.
type VolumeRecord struct {
	Node string `json:"node"`

	// The identity of the primary copy. Its ID is empty until the node has reported one.
	jailapi.VolumeIdentity

	// Empty is true until the node has created the volume. Only then may a jail start without it. With an ID, an operator
	// has asked for that.
	Empty bool `json:"empty,omitzero"`

	Group  string       `json:"group,omitzero"` // see apijail.Volume
	Backup VolumeBackup `json:"backup,omitzero"`

	// Unconfirmed is set while the record may be older than what the nodes have, as after a restore.
	Unconfirmed bool `json:"unconfirmed,omitzero"`
	// BlockReason is why the jails of the volume are withheld. With SplitBrain, another copy may be the primary.
	BlockReason string `json:"blockReason,omitzero"`
	SplitBrain  bool   `json:"splitBrain,omitzero"`
}

// At returns a copy of the record in which the given node has the primary.
func (r VolumeRecord) At(node string, identity jailapi.VolumeIdentity) VolumeRecord {
	return VolumeRecord{Node: node, VolumeIdentity: identity, Group: r.Group, Backup: r.Backup}
}

// A VolumeBackup stores the backup settings that a jail has last declared for a volume, so that the volume can be
// recovered without the jail.
type VolumeBackup struct {
	Secret string `json:"secret"`
	Every  string `json:"every"`
	Jail   string `json:"jail"`
}

// A SecretRecord is a Secret with encrypted values.
type SecretRecord struct {
	Labels map[string]string `json:"labels,omitempty"`
	Keys   []string          `json:"keys"`
	Data   secret.Sealed     `json:"data"` // an apijail.SecretData
}

// A TokenRecord is a join token without its secret.
type TokenRecord struct {
	Role      string    `json:"role"`
	Expires   time.Time `json:"expires"`
	CreatedBy string    `json:"createdBy"`
	Node      string    `json:"node,omitzero"` // see clusterapi.TokenRequest

	// UsedBy may repeat its request, in case the response was lost.
	UsedBy clusterapi.Identity `json:"usedBy,omitzero"`
}
