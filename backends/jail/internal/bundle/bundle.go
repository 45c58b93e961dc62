// Package bundle defines what a backup holds of a Compose application besides its volumes. The agent collects a [Bundle]
// and stores it with the backups, and package recovery brings it back.
//
// A Bundle has the documents that were deployed, and a recovery applies those. We rejected converting the Compose files
// again: they may have been edited or rolled back since, they may depend on flags and on the variables of a shell, and
// they could make a new host read its own files before anybody has seen what the backup asks for.
//
// A Bundle has no credentials that belong to the whole host, such as registry logins, because whoever controls a
// project also chooses its repository.
package bundle

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/statefile"
)

// A Bundle is a Compose application without its volumes. It contains passwords.
type Bundle struct {
	Application string `json:"application"`
	Directory   string `json:"directory"`
	Repository  string `json:"repository"` // the name of the Secret of the repository that has the Bundle

	Secrets   []*apijail.Secret  `json:"secrets"`
	Jails     []*apijail.Jail    `json:"jails"`
	Ingresses []*apijail.Ingress `json:"ingresses"`
	Images    map[string]Image   `json:"images"` // by jail

	Settings Settings `json:"settings"`
	HasTimer bool     `json:"hasTimer"` // see UpdateTimer

	// HasAlerts is set if the host sends alerts. A recovery only says so: the channels belong to the whole host, and a
	// forged backup could send its problems to somebody else.
	HasAlerts bool `json:"hasAlerts,omitempty"`

	// LeftOut describes the parts of the application that are in no backup.
	LeftOut []string `json:"leftOut"`

	// Files has each directory before its content.
	Files []File `json:"-"`
}

// An Image says where a recovery finds the image that a jail was running. One of its fields is set.
type Image struct {
	Digest     string `json:"digest,omitempty"`     // in the registry
	Attachment string `json:"attachment,omitempty"` // the key of an archive for keel image import
}

// The entries of the archive.
const (
	manifestName = "keel.json"
	filesDir     = "project"
)

const (
	keyPrefix = "project-"
	maxSize   = 2 * maxFilesSize
)

func format() statefile.Format { return statefile.Format{Version: 1, MaxSize: maxSize} }

func keyOf(archive []byte) string { return fmt.Sprintf("%s%.16x", keyPrefix, sha256.Sum256(archive)) }

// IsKey reports whether the key of an attachment is that of a Bundle.
func IsKey(key string) bool { return strings.HasPrefix(key, keyPrefix) }

// Encode returns the Bundle as a tar archive, and a key that is the same for the same content.
func (b *Bundle) Encode() (key string, archive []byte, err error) {
	manifest, err := format().Encode(b)
	if err != nil {
		return "", nil, err
	}

	var out bytes.Buffer

	entries := tar.NewWriter(&out)

	add := func(header *tar.Header, content []byte) {
		header.Size = int64(len(content))
		headerErr := entries.WriteHeader(header)
		_, writeErr := entries.Write(content)

		err = errors.Join(err, headerErr, writeErr)
	}

	add(&tar.Header{Name: manifestName, Mode: 0o600}, manifest)

	for _, file := range b.Files {
		header := &tar.Header{Name: path.Join(filesDir, file.Path), Mode: int64(file.Mode.Perm()), Uid: file.UID, Gid: file.GID}

		switch file.Mode.Type() {
		case fs.ModeDir:
			header.Typeflag = tar.TypeDir
			add(header, nil)
		case fs.ModeSymlink:
			header.Typeflag = tar.TypeSymlink
			header.Linkname = string(file.Content)
			add(header, nil)
		default:
			add(header, file.Content)
		}
	}

	err = errors.Join(err, entries.Close())

	return keyOf(out.Bytes()), out.Bytes(), err
}

// Decode reads the archive with the given key. The archive may be forged, so Decode refuses a file outside the project's
// directory, an invalid document, and a setting that no application needs.
func Decode(key string, from io.Reader) (*Bundle, error) {
	archive, err := io.ReadAll(io.LimitReader(from, maxSize))
	if err != nil {
		return nil, err
	}

	if keyOf(archive) != key {
		return nil, errors.New("its content does not match its checksum")
	}

	b := new(Bundle)

	for entries := tar.NewReader(bytes.NewReader(archive)); ; {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return b, b.validate()
		}

		if err == nil {
			err = b.decodeEntry(header, entries)
		}

		if err != nil {
			return nil, err
		}
	}
}

func (b *Bundle) decodeEntry(header *tar.Header, from io.Reader) error {
	isKnownType := slices.Contains([]byte{tar.TypeReg, tar.TypeDir, tar.TypeSymlink}, header.Typeflag)

	// A sparse entry could be far larger than the archive.
	if !isKnownType || header.Size > b.room()+maxFilesSize {
		return fmt.Errorf("%.200q is a special file, or is too large", header.Name)
	}

	content, err := io.ReadAll(from)
	if err != nil {
		return err
	}

	if header.Name == manifestName {
		return format().Decode(manifestName, content, b)
	}

	name, isInProject := strings.CutPrefix(header.Name+"/", filesDir+"/")

	file := File{Path: path.Clean(name), UID: header.Uid, GID: header.Gid, Content: content}
	file.Mode = header.FileInfo().Mode() & (fs.ModeDir | fs.ModeSymlink | fs.ModePerm)

	if header.Typeflag == tar.TypeSymlink {
		file.Content = []byte(header.Linkname)
	}

	if !isInProject || !fs.ValidPath(file.Path) {
		return fmt.Errorf("%.200q is outside the project", header.Name)
	}

	b.Files = append(b.Files, file)

	return nil
}

func (b *Bundle) validate() error {
	if !path.IsAbs(b.Directory) || path.Clean(b.Directory) != b.Directory || b.Directory == "/" {
		return fmt.Errorf("%.200q cannot be the directory of a project", b.Directory)
	}

	if len(b.Jails) == 0 || slices.Contains(b.Jails, nil) || slices.Contains(b.Secrets, nil) || slices.Contains(b.Ingresses, nil) {
		return errors.New("it lacks documents")
	}

	for _, jail := range b.Jails {
		if jail.Validate().Err() != nil || jail.Metadata.Application() != b.Application {
			return fmt.Errorf("jail %.100q is invalid, or belongs to another application", jail.Metadata.Name)
		}
	}

	for name := range b.Settings {
		if KindOf(name) == NoSetting {
			return fmt.Errorf("a recovery may not change the agent's setting %.100q", name)
		}
	}

	return nil
}
