package forecast

import (
	"bytes"
	"io/fs"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// maxText limits a file that is edited or validated, in bytes.
const maxText = 16 << 20

// PathOf returns the path without symlinks that an effect changes in a draft.
func PathOf(files *host.Draft, e drift.Effect) string { return files.Resolve(e.Path, lastOf(e)) }

func lastOf(e drift.Effect) host.Link {
	if e.Follow {
		return host.Follow
	}

	return host.Replace
}

// Stage adds an effect on a path to a draft.
func Stage(files *host.Draft, e drift.Effect) {
	path := PathOf(files, e)
	files.Stage(path, stateAfter(files, path, e), contentAfter(files, path, e))
}

// contentAfter returns the content of a file after an effect, with the edits of earlier ones.
func contentAfter(files *host.Draft, path string, e drift.Effect) []byte {
	if e.Base == nil {
		return e.Content
	}

	current, err := files.Read(path, maxText)
	if err != nil || bytes.Equal(current, e.Base) {
		return e.Content
	}

	return []byte(host.RevertEdit(string(e.Content), string(e.Base), string(current))) // the reverse of its reverse
}

// stateAfter returns the state of a path after an effect.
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

	return state
}

// effectOfMasking returns what systemctl mask or unmask does to the place of a unit file. It is zero for other commands.
func effectOfMasking(files *host.Draft, argv []string) drift.Effect {
	const mask = "/dev/null"

	if len(argv) < 3 || argv[0] != "systemctl" {
		return drift.Effect{}
	}

	file := "/etc/systemd/system/" + argv[len(argv)-1]

	switch {
	case argv[1] == "mask":
		return drift.Effect{Path: file, Link: mask}
	case argv[1] == "unmask" && files.Resolve(file, host.Follow) == mask:
		return drift.Effect{Path: file, Absent: true}
	default:
		return drift.Effect{}
	}
}
