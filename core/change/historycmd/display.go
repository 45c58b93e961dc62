package historycmd

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// displaySettings are the flags of the commands that show files.
type displaySettings struct {
	ShowPrivate bool `flag:"show-private" usage:"also show the content of files that are not world-readable; content from a Secret is never shown"`
}

// A display formats changes for output, and withholds their secrets.
type display struct {
	displaySettings
	files    *host.View
	secrets  []string
	handlers *plugin.Registry[handler.Handler]
	redact   func(path, text string) []byte
}

func (s displaySettings) newDisplay(b Backends, tree *host.Tree) (display, error) {
	secrets, err := history.Open(tree).SecretPaths()
	return display{displaySettings: s, files: &tree.View, secrets: secrets, redact: b.Redact}, err
}

// A version is the state of a path before or after a change. Its text field is nil if the content is not available.
type version struct {
	host.Fingerprint
	text []byte
}

// file formats the change to one file for display: its metadata, if that changed, and a diff of its
// text.
func (d display) file(doc *history.Document, r *host.UndoRecord, before, after version) string {
	var lines strings.Builder

	if !before.SameMetadata(after.Fingerprint) && !after.Absent {
		from := ""
		if !before.Absent {
			from = metadata(before.Fingerprint) + " -> "
		}

		lines.WriteString(document.Printable(from+metadata(after.Fingerprint)) + "\n")
	}

	sameText := before.SHA256 == after.SHA256 && bytes.Equal(before.text, after.text)
	if sameText || r.File.OnlyMetadata() {
		return lines.String()
	}

	labels := strings.NewReplacer(" (observed)\n", " (before)\n", " (declared)\n", " (after)\n")

	for i, line := range report.TextDiff(d.texts(doc, r, before, after)) {
		if isHeader := i < 2; isHeader {
			line = labels.Replace(line)
		}

		lines.WriteString(line)
	}

	return lines.String()
}

func metadata(f host.Fingerprint) string {
	if f.Link != nil {
		return "link to " + string(f.Link)
	}

	return fmt.Sprintf("%s %d:%d", f.Mode, f.UID, f.GID)
}

func (d display) texts(doc *history.Document, r *host.UndoRecord, before, after version) drift.Texts {
	name := r.Path()
	texts := drift.Texts{Name: name, Observed: before.text, Declared: after.text}

	hasPublicKeys := strings.HasPrefix(path.Base(name), "authorized_keys")
	isMissing := func(v version) bool { return v.SHA256 != "" && v.text == nil }

	switch {
	case doc.Sensitive, r.Secret, slices.Contains(d.secrets, name):
		return drift.Texts{Withheld: "it is sensitive"}
	case isMissing(before), isMissing(after):
		return drift.Texts{Withheld: "it is large, or the history has no copy of it"}
	case d.ShowPrivate:
		return texts
	case !hasPublicKeys && !d.isPublic(name, before, after):
		return drift.Texts{Withheld: "not every user may read it; use --show-private"}
	case !hasPublicKeys && !doc.Redacted:
		return texts
	}

	texts.Observed = d.redact(name, string(before.text))
	texts.Declared = d.redact(name, string(after.text))

	if bytes.Equal(texts.Observed, texts.Declared) && !bytes.Equal(before.text, after.text) {
		texts.Withheld = "only withheld values change; use --show-private"
	}

	return texts
}

// isPublic reports whether every user can read all the given versions of a file, and can enter its parent directories.
func (d display) isPublic(name string, versions ...version) bool {
	const (
		readable   = 0o004
		searchable = 0o001
	)

	for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
		if info, err := d.files.Stat(dir); err != nil || info.Mode()&searchable == 0 {
			return false
		}
	}

	return !slices.ContainsFunc(versions, func(v version) bool { return !v.Absent && v.Mode&readable == 0 })
}

// account returns the lines that show how an account changes.
func (display) account(r *host.UndoRecord, before, after tools.State) (lines string) {
	if r.Secret {
		return "fields not shown: they are sensitive\n"
	}

	for _, line := range tools.Describe(before, after) {
		lines += document.Printable(line) + "\n"
	}

	return lines
}
