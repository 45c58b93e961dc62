package jailapi

import (
	"net/url"
	"strconv"
)

// The endpoints that can use any repository. ?secret= names its Secret, whose values may be the body, in JSON.
const (
	// FindBackups is GetBackups for a volume without a backup plan on the host, or for AllVolumes.
	FindBackups = "POST /volumes/{name}/backups/find"
	// RestoreBackup fills a volume from the backup ?backup=, or from the latest one of the volume ?from=, which is by
	// default itself. A volume that exists or was lost keeps its identity. Any other is new, and leaves the original
	// alone, unless ?takeOver=true. ?replace=true allows existing data to be replaced by the latest backup, or by that
	// of another volume, and ?allowUnencrypted=true a dataset without encryption. The response is a Recovered.
	//
	// With a lost volume, a control plane also restores those that must be on the same node, and then starts their
	// jails there. ?backup= may then be repeated, and each ?startEmpty= names a volume whose data is discarded. It
	// sends the node the lowest ?epoch=.
	RestoreBackup = "POST /volumes/{name}/backups/restore"
)

// AllVolumes stands for all names in FindBackups.
const AllVolumes = "_all"

// RestoreOptions are the query parameters of [RestoreBackup] that both agents and control planes understand.
type RestoreOptions struct {
	From             string
	TakeOver         bool
	Replace          bool
	AllowUnencrypted bool
}

// ParseRestoreOptions is the inverse of [RestoreOptions.Query].
func ParseRestoreOptions(query url.Values) RestoreOptions {
	return RestoreOptions{
		From:             query.Get("from"),
		TakeOver:         query.Get("takeOver") == "true",
		Replace:          query.Get("replace") == "true",
		AllowUnencrypted: query.Get("allowUnencrypted") == "true",
	}
}

// Query returns the parameters of a request for the backups with the given IDs.
func (o RestoreOptions) Query(ids ...string) url.Values {
	return url.Values{
		"backup":           ids,
		"from":             {o.From},
		"takeOver":         {strconv.FormatBool(o.TakeOver)},
		"replace":          {strconv.FormatBool(o.Replace)},
		"allowUnencrypted": {strconv.FormatBool(o.AllowUnencrypted)},
	}
}

// Recovered is the response to RestoreBackup. It says which backups were restored on which node, and which jails can
// now start.
type Recovered struct {
	Node    string            `json:"node,omitempty" yaml:"node,omitempty"` // only in a cluster
	Volumes []RecoveredVolume `json:"volumes" yaml:"volumes"`
	// Jails names the jails of a cluster that have waited for the volumes.
	Jails []string `json:"jails,omitempty" yaml:"jails,omitempty"`
}

// A RecoveredVolume is a volume that has been filled from a backup.
type RecoveredVolume struct {
	Name   string `json:"name" yaml:"name"`
	Backup Backup `json:"backup" yaml:"backup"`
	// Identity has the Series of the backup as its ID, unless this is another volume than the one that was backed up.
	Identity VolumeIdentity `json:"identity" yaml:"identity"`
	// Kept is the snapshot of the content that was replaced, if there was any.
	Kept string `json:"kept,omitempty" yaml:"kept,omitempty"`
	// Deferred is set if the backup is only loaded when the volume's jail starts, as a dump has to be.
	Deferred bool `json:"deferred,omitempty" yaml:"deferred,omitempty"`
}
