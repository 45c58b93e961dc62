package report

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
)

func TestTextDiff_showsOnlyWhatItMay(t *testing.T) {
	for name, texts := range map[string]drift.Texts{
		"public":   {Declared: []byte("swordfish\n")},
		"withheld": {Declared: []byte("swordfish\n"), Withheld: "it is sensitive"},
		"binary":   {Observed: []byte("swordfish\x00")},
		"Latin-1":  {Declared: []byte("swordfish\xff")},
		"long":     {Declared: bytes.Repeat([]byte("swordfish"), maxDiffBytes/8)},
		"large":    {Declared: bytes.Repeat([]byte("swordfish\n"), maxDiffLines+1)},
	} {
		got := strings.Join(TextDiff(texts), "")
		if strings.Contains(got, "swordfish") != (name == "public") {
			t.Errorf("%s: got %.80q", name, got)
		}
	}
}
