package jailapi

// The endpoints for a volume that the host does not have. ?secret= names the Secret of the repository. A control
// plane sends a node the values of that Secret as the body, in JSON.
const (
	// FindBackups is GetBackups for a volume that no jail on the host declares.
	FindBackups = "POST /volumes/{name}/backups/find"
	// RecoverVolume creates a volume from the backup ?backup=, or from the latest one, before any jail starts
	// on it. The response is a Recovered.
	//
	// A control plane takes the Secret from the jail of a volume whose node is lost. It also recovers the
	// volumes that must be on the same node, and then starts their jails there. ?backup= may then be repeated,
	// and each ?startEmpty= names a volume that is given up.
	RecoverVolume = "POST /volumes/{name}/backups/recover"
)

// Recovered is the response to RecoverVolume.
type Recovered struct {
	Node    string   `json:"node,omitempty" yaml:"node,omitempty"` // only in a cluster
	Backups []Backup `json:"backups" yaml:"backups"`               // one for each volume
	// Kept has the snapshots of earlier copies that the host had, by volume.
	Kept map[string]string `json:"kept,omitempty" yaml:"kept,omitempty"`
	// Jails are those that leave the lost node.
	Jails []string `json:"jails,omitempty" yaml:"jails,omitempty"`
}

// LatestBackup returns the last backup of a list, if there is no doubt that it is the wanted one: it was made
// on the lost host, or all come from one volume. Otherwise it may be that of an empty successor, or of a copy
// that has kept running. lostHost may be empty.
func LatestBackup(backups []Backup, lostHost string) (latest Backup, certain bool) {
	if len(backups) == 0 {
		return Backup{}, false
	}

	latest = backups[len(backups)-1]
	if lostHost != "" && latest.Host == lostHost {
		return latest, true
	}

	for _, backup := range backups {
		if backup.Series != latest.Series {
			return Backup{}, false
		}
	}

	return latest, true
}
