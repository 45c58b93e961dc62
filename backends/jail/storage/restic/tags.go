package restic

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
)

const volumeTag = "keel-volume="

// A RootDir has the attributes of a volume's own directory. restic only stores what is in it.
type RootDir struct {
	UID  int
	GID  int
	Mode fs.FileMode
}

// A Backup is one restic snapshot of a volume. Its fields are stored as restic tags, so no text may contain a comma.
type Backup struct {
	ID      string
	Volume  string
	Host    string
	Created time.Time
	Root    RootDir

	// The following fields say from which copy of which volume the backup was made. See package backup.
	Series  string
	Origin  string
	Epoch   uint64
	Writer  string
	Trusted string // short IDs, separated by spaces

	// The following fields record the volume's backup settings.
	Application string
	Schedule    string // JAIL/EVERY
	Keep        string

	Manual    bool // an operator has asked for it
	Ready     bool // its jail was ready
	Dump      bool // it has the output of a command
	Directory bool // the volume is a directory of the host
	Encrypted bool // its dataset is encrypted

	// Store sets these itself. Data and Holes are those of a volumefs.Survey; for Note, see addNote.
	Data  int64
	Holes int64
	Note  string

	// Parent is only for Store. It is the ID of an earlier backup, if all files that have changed since then have
	// another size or modification time. Without it, all files are read.
	Parent string
}

// ShortID returns the ID as restic prints it.
func (b Backup) ShortID() string { return fmt.Sprintf("%.8s", b.ID) }

func (b *Backup) textTags() map[string]*string {
	return map[string]*string{
		volumeTag:           &b.Volume,
		"keel-series=":      &b.Series,
		"keel-origin=":      &b.Origin,
		"keel-writer=":      &b.Writer,
		"keel-trusted=":     &b.Trusted,
		"keel-application=": &b.Application,
		"keel-schedule=":    &b.Schedule,
		"keel-keep=":        &b.Keep,
		"keel-note=":        &b.Note,
	}
}

func (b *Backup) flagTags() map[string]*bool {
	return map[string]*bool{
		"keel-manual":    &b.Manual,
		"keel-ready":     &b.Ready,
		"keel-encrypted": &b.Encrypted,
		"keel-dump":      &b.Dump,
		"keel-directory": &b.Directory,
	}
}

// The formats of the tags with numbers.
const (
	epochTag = "keel-epoch=%d"
	sizeTag  = "keel-size=%d:%d"
	rootTag  = "keel-top=%d:%d:%o"
)

// arguments returns those of restic backup that describe b.
func (b *Backup) arguments() []string {
	tags := []string{
		fmt.Sprintf(epochTag, b.Epoch),
		fmt.Sprintf(sizeTag, b.Data, b.Holes),
		fmt.Sprintf(rootTag, b.Root.UID, b.Root.GID, uint32(b.Root.Mode)),
	}

	for prefix, text := range b.textTags() {
		if *text != "" {
			tags = append(tags, prefix+strings.ReplaceAll(*text, ",", " "))
		}
	}

	for tag, isSet := range b.flagTags() {
		if *isSet {
			tags = append(tags, tag)
		}
	}

	slices.Sort(tags)

	args := []string{"backup", "--json", "--quiet", "--host", b.Host, "--time", b.Created.UTC().Format(time.DateTime)}
	for _, tag := range tags {
		args = append(args, "--tag", tag)
	}

	return args
}

func (b *Backup) readTags(tags []string) {
	for tag, isSet := range b.flagTags() {
		*isSet = slices.Contains(tags, tag)
	}

	texts := b.textTags()

	for _, tag := range tags {
		if key, value, _ := strings.Cut(tag, "="); texts[key+"="] != nil {
			*texts[key+"="] = value
			continue
		}

		// It may be another tag.
		_, _ = fmt.Sscanf(tag, epochTag, &b.Epoch)
		_, _ = fmt.Sscanf(tag, sizeTag, &b.Data, &b.Holes)

		root := b.Root
		if _, err := fmt.Sscanf(tag, rootTag, &root.UID, &root.GID, &root.Mode); err == nil {
			b.Root = root
		}
	}
}
