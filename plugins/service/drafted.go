package service

import (
	"path"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/systemd"
)

// These expressions match lines of a unit file; see systemd.unit(5) and systemd.service(5).
var (
	installLine = regexp.MustCompile(`(?m)^\s*\[Install\]`)
	oneshotLine = regexp.MustCompile(`(?m)^\s*Type\s*=\s*oneshot\s*$`)
	remainLine  = regexp.MustCompile(`(?mi)^\s*RemainAfterExit\s*=\s*([1yt]|on)`)
)

// draftedUnit returns the text of a unit file and its drop-ins, if an earlier step of a dry run would create that unit
// file. Otherwise it returns nil.
func draftedUnit(files *host.View, unit string) []byte {
	var text, dropIns []byte

	for _, directory := range unitDirectories() {
		for _, name := range []string{unit, systemd.TemplateOf(unit)} {
			if file := path.Join(directory, name); text == nil && files.IsDrafted(file) {
				text, _ = files.Read(file, maxUnitFile) // after an error, the unit is reported as missing
			}

			dropIns = append(dropIns, readDropIns(files, path.Join(directory, name+".d"))...)
		}
	}

	if len(text) == 0 {
		return nil
	}

	return append(dropIns, text...)
}

const maxUnitFile = 1 << 20 // bytes

func readDropIns(files *host.View, directory string) (text []byte) {
	names, _ := files.List(directory) // most units have no drop-in directory

	for _, name := range names {
		content, _ := files.Read(path.Join(directory, name), maxUnitFile)
		text = append(append(text, content...), '\n')
	}

	return text
}

// observeDrafted predicts, for a dry run, the settings that systemd will report for a new unit with the given text.
func (s *systemdManager) observeDrafted(files *host.View, text []byte, want desired) fields {
	found := fields{enabled: {Value: false}, active: {Value: false}, masked: {Value: false}}

	if !installLine.Match(text) {
		found[enabled] = drift.Field{Value: false, Note: staticNote, Conflict: true}
	}

	if s.running && oneshotLine.Match(text) && !remainLine.Match(text) {
		found[active] = drift.Field{Value: false, Note: oneshotNote, Conflict: true}
	}

	if err := noteObstacles(files, want, found); err == nil && found[masked].Note != "" {
		found[masked] = drift.Field{Value: false, Note: found[masked].Note, Conflict: true}
	}

	return found
}
