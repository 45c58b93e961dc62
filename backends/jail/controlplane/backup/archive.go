// Package backup backs up and restores the control plane's own store. The backups of volumes are in package volume.
//
// An [Archive] is the content of one backup, and is kept in a file or in a restic [Repository]. The leading control
// plane runs a [Schedule], which saves an Archive soon after each change. The commands keel cluster restore and keel
// cluster import load an Archive into an empty store.
package backup

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/statefile"
)

// An Archive is the content of one backup of a control plane: everything in its database, including
// the private key of the cluster's CA. It may also hold the control plane's settings and the key
// that encrypts Secrets.
type Archive struct {
	Records map[string]json.RawMessage `json:"records"` // by key; each record has its own format version

	// SecretKey and Settings are only set for a backup in a restic repository, because the repository is encrypted.
	SecretKey string   `json:"secretKey,omitempty"` // the content of the secret key file
	Settings  Settings `json:"settings,omitzero"`
}

// Settings are the flags of a control plane that a restore on another server needs too, such as --cluster-cidr.
type Settings struct {
	Advertise         []string `json:"advertiseAddr"`
	ClusterCIDR       string   `json:"clusterCIDR"`
	ServiceCIDR       string   `json:"serviceCIDR"`
	HeartbeatInterval string   `json:"heartbeatInterval"`
	NodeTimeout       string   `json:"nodeTimeout"`
	OutageTimeout     string   `json:"outageTimeout"`
	BackupInterval    string   `json:"backupInterval"`
}

func archiveFormat() statefile.Format { return statefile.Format{Version: 1} }

// Encode returns the archive compressed with gzip, whose checksum detects damage.
func (a Archive) Encode() ([]byte, error) {
	data, err := archiveFormat().Encode(a)
	if err != nil {
		return nil, err
	}

	var compressed bytes.Buffer
	zip := gzip.NewWriter(&compressed)

	_, writeErr := zip.Write(data)
	closeErr := zip.Close()

	return compressed.Bytes(), errors.Join(writeErr, closeErr)
}

var errNoArchive = errors.New("the input is not a file from keel cluster export: for a backup in a repository, use keel cluster restore")

// Decode reads the output of [Archive.Encode]. It fails unless this build can load all records.
func Decode(compressed []byte) (archive Archive, err error) {
	zip, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return Archive{}, errNoArchive
	}

	data, err := io.ReadAll(zip)
	if err != nil {
		return Archive{}, fmt.Errorf(
			"the export is damaged or incomplete (%w): copy the file again, or use an earlier export", err)
	}

	err = archiveFormat().Decode("it", data, &archive)
	if statefile.IsNewer(err) {
		return Archive{}, err
	}
	if err != nil || archive.Records[state.CAKey] == nil {
		return Archive{}, errNoArchive
	}

	_, err = state.Decode(archive.stored())

	return archive, err
}

// IsEncrypted reports whether the cluster used a WireGuard mesh when the backup was made.
func (a Archive) IsEncrypted() bool {
	records, err := state.Decode(map[string][]byte{state.MetaKey: a.Records[state.MetaKey]})

	return err == nil && records.Meta.Encrypted
}

func (a Archive) stored() map[string][]byte {
	records := make(map[string][]byte, len(a.Records))
	for key, record := range a.Records {
		records[key] = record
	}

	return records
}
