package cli

import (
	"archive/tar"
	"bytes"
	"strings"
	"testing"
)

func TestCopyBelow_passesOnlyWhatWasAskedFor(t *testing.T) {
	// An entry is NAME, NAME>TARGET for a symlink, or NAME=TARGET for a hard link.
	for entries, isAccepted := range map[string]bool{
		"logs logs/a logs/b=logs/a logs/c>/etc": true,
		"logs compose.yaml":                     false,
		"logs2":                                 false,
		"logs/a>../b/c logs/a/../x":             false,
		"logs/a>.. logs/a/compose.yaml":         false,
		"logs/a>.. logs/b=logs/a logs/b/.env":   false,
		"logs/a=.env":                           false,
	} {
		var packed, copied bytes.Buffer
		w := tar.NewWriter(&packed)

		for entry := range strings.FieldsSeq(entries) {
			h := tar.Header{Name: entry, Mode: 0o4755}

			for mark, kind := range map[string]byte{">": tar.TypeSymlink, "=": tar.TypeLink} {
				if name, target, isLink := strings.Cut(entry, mark); isLink {
					h = tar.Header{Typeflag: kind, Name: name, Linkname: target}
				}
			}

			if err := w.WriteHeader(&h); err != nil {
				t.Fatal(err)
			}
		}

		if err := copyBelow(tar.NewWriter(&copied), &packed, "logs"); (err == nil) != isAccepted {
			t.Errorf("%s: got %v", entries, err)
		}

		if h, err := tar.NewReader(&copied).Next(); err == nil && h.Mode > 0o777 {
			t.Errorf("%s has the mode %o", h.Name, h.Mode)
		}
	}
}
