package state

import (
	"net/netip"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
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
	IdentityPrefix = "identity/"
	TokenPrefix    = "token/"
)

// Records is the decoded content of a store. The maps are keyed by what follows the prefix.
type Records struct {
	Meta       *Meta // nil until the first term has begun
	Position   clusterapi.Position
	CA         pki.Credentials
	Restoring  bool
	Nodes      map[string]NodeRecord
	Jails      map[string]JailRecord
	Services   map[string]ServiceRecord
	Ingresses  map[string]IngressRecord
	Volumes    map[string]VolumeRecord
	Identities map[string]clusterapi.Identity
	Tokens     map[string]TokenRecord
}

// Meta describes the cluster as a whole.
type Meta struct {
	Ranges
	History History `json:"history"`
}

// A NodeRecord is a host that has joined.
type NodeRecord struct {
	Name     string         `json:"name"`
	Address  netip.AddrPort `json:"address"`
	Subnet   netip.Prefix   `json:"subnet"`
	Cordoned bool           `json:"cordoned,omitzero"`
	Draining bool           `json:"draining,omitzero"`

	// Accepted is a position that the store lacks, and that an operator let the node leave.
	Accepted clusterapi.Position `json:"accepted,omitzero"`

	// Capability is the capability version of the agent's last heartbeat, or 0 before the first.
	Capability int `json:"capability,omitzero"`
}

// A JailRecord is one generation of a jail, and its node.
type JailRecord struct {
	Document   apijail.Jail     `json:"document"`
	Image      clusterapi.Image `json:"image"`
	Node       string           `json:"node,omitzero"`          // empty while it is pending
	Requested  string           `json:"requestedNode,omitzero"` // the node that the operator named
	Generation uint64           `json:"generation"`
	Recreate   bool             `json:"recreate,omitzero"`
	Deleting   bool             `json:"deleting,omitzero"` // until the node confirms that the jail is gone

	// These are only set for a replica.
	Service  string `json:"service,omitzero"`
	Index    int    `json:"index,omitzero"`
	Template uint64 `json:"template,omitzero"` // see ServiceRecord
}

// A ServiceRecord is a set of replicas behind a virtual IP.
type ServiceRecord struct {
	Document apijail.Service  `json:"document"`
	Image    clusterapi.Image `json:"image"`
	VIP      netip.Addr       `json:"vip"`
	Template uint64           `json:"template"` // identifies the template together with its image
	Deleting bool             `json:"deleting,omitzero"`
}

// An IngressRecord is one generation of an Ingress, and its node.
type IngressRecord struct {
	Document   apijail.Ingress `json:"document"`
	Node       string          `json:"node,omitzero"` // empty while it is pending
	Generation uint64          `json:"generation"`
	Deleting   bool            `json:"deleting,omitzero"` // until the node confirms that it no longer serves it
}

// A VolumeRecord is the location of a volume. It outlives the jails that use the volume.
type VolumeRecord struct {
	Node string `json:"node"`
}

// A TokenRecord is a join token without its secret.
type TokenRecord struct {
	Role      string    `json:"role"`
	Expires   time.Time `json:"expires"`
	CreatedBy string    `json:"createdBy"`

	// UsedBy may repeat its request, in case the response was lost.
	UsedBy clusterapi.Identity `json:"usedBy,omitzero"`
}
