package forecast

import (
	"bytes"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// maxText is the size of the largest file that is edited or validated, in bytes.
const maxText = 16 << 20

// PathOf returns the path that a planned change would modify. It resolves symlinks as the earlier planned changes would
// leave them.
func PathOf(files *host.Draft, e drift.Effect) string { return files.Resolve(e.Path, lastOf(e)) }

func lastOf(e drift.Effect) host.Link {
	if e.Follow {
		return host.Follow
	}

	return host.Replace
}

// Stage simulates a planned change to a path, by writing it to an in-memory draft of the host's files.
func Stage(files *host.Draft, e drift.Effect) {
	path := PathOf(files, e)
	files.Stage(path, stateAfter(files, path, e), contentAfter(files, path, e))
}

// contentAfter returns the content that a file would have after a planned change. If the change edits a part of the
// file, the result keeps the edits that earlier planned changes made to the same file.
func contentAfter(files *host.Draft, path string, e drift.Effect) []byte {
	if e.Base == nil {
		return e.Content
	}

	current, err := files.Read(path, maxText)
	if err != nil || bytes.Equal(current, e.Base) {
		return e.Content
	}

	// Apply the edit to the current text, by reverting the opposite edit.
	return []byte(host.RevertEdit(string(e.Content), string(e.Base), string(current)))
}

// stateAfter returns the mode, owner and other state that a path would have after a planned change.
func stateAfter(files *host.Draft, path string, e drift.Effect) host.Fingerprint {
	state := host.Fingerprint{Mode: 0o644}

	switch info, err := files.Stat(path); {
	case e.Absent:
		return host.Fingerprint{Absent: true}
	case e.Link != "":
		return host.Fingerprint{Mode: fs.ModeSymlink, Link: []byte(e.Link)}
	case err == nil:
		state = host.Fingerprint{Mode: info.Mode(), UID: info.UID, GID: info.GID}
	case e.Content == nil:
		return host.Fingerprint{Absent: true}
	}

	if e.Mode != nil {
		state.Mode = state.Mode.Type() | *e.Mode
	}

	if e.UID != nil {
		state.UID = *e.UID
	}

	if e.GID != nil {
		state.GID = *e.GID
	}

	return state
}

// unitDir is where systemctl puts its symlinks.
const unitDir = "/etc/systemd/system/"

// linksOf returns the symlinks for masks and aliases that a systemctl command creates or removes.
func linksOf(files *host.Draft, argv []string) []drift.Effect {
	const mask = "/dev/null"

	if len(argv) < 3 || argv[0] != "systemctl" {
		return nil
	}

	verb := argv[1]
	unit := argv[len(argv)-1]

	switch {
	case verb == "enable":
		return aliasesOf(files, unit)
	case verb == "mask":
		return []drift.Effect{{Path: unitDir + unit, Link: mask}}
	case verb == "unmask" && files.Resolve(unitDir+unit, host.Follow) == mask:
		return []drift.Effect{{Path: unitDir + unit, Absent: true}}
	default:
		return nil
	}
}

var aliasLine = regexp.MustCompile(`(?m)^Alias\s*=(.*)`)

func aliasesOf(files *host.Draft, unit string) (links []drift.Effect) {
	for _, file := range []string{unitDir + unit, "/lib/systemd/system/" + unit} {
		text, _ := files.Read(file, maxText) // usually only one of the two files exists

		for _, match := range aliasLine.FindAllSubmatch(text, -1) {
			for alias := range strings.FieldsSeq(string(match[1])) {
				links = append(links, drift.Effect{Path: unitDir + alias, Link: file})
			}
		}
	}

	return links
}
