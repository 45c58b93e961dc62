package jailapi

// The endpoints for a volume that the host does not have. ?secret= names the Secret of the repository. A control
// plane sends a node the values of that Secret as the body, in JSON.
const (
	// FindBackups is GetBackups for a volume without a backup plan on the host, or for AllVolumes.
	FindBackups = "POST /volumes/{name}/backups/find"
	// RecoverVolume creates a volume from the backup ?backup=, or from the latest one, before any jail starts
	// on it. The response is a Recovered.
	//
	// A control plane takes the Secret from the jail of a volume whose node is lost. It also recovers the
	// volumes that must be on the same node, and then starts their jails there. ?backup= may then be repeated,
	// and each ?startEmpty= names a volume whose data is discarded. It sends the node the lowest ?epoch=.
	RecoverVolume = "POST /volumes/{name}/backups/recover"
)

// AllVolumes stands for all names in FindBackups.
const AllVolumes = "_all"

// Recovered is the response to RecoverVolume. It says which backups were restored on which node, and which jails can
// now start.
type Recovered struct {
	Node    string   `json:"node,omitempty" yaml:"node,omitempty"` // only in a cluster
	Backups []Backup `json:"backups" yaml:"backups"`               // one for each volume
	// Identities has the ID and the epoch of each new copy, by volume.
	Identities map[string]VolumeIdentity `json:"identities" yaml:"identities"`
	// Kept has the snapshots of earlier copies that the host had, by volume.
	Kept map[string]string `json:"kept,omitempty" yaml:"kept,omitempty"`
	// Jails names the jails that leave the lost node.
	Jails []string `json:"jails,omitempty" yaml:"jails,omitempty"`
}
