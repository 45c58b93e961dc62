package image

import (
	"strings"
	"testing"
)

func TestExpandDigest_rejectsOnlyAmbiguity(t *testing.T) {
	const short = "sha256:0123456789ab"
	one, other := Entry{Digest: short + strings.Repeat("0", 52)}, Entry{Digest: short + strings.Repeat("1", 52)}
	if got, err := expandDigest([]Entry{one, one}, short); err != nil || got != one.Digest {
		t.Errorf("an image with two names: got %q, %v", got, err)
	}
	if got, err := expandDigest([]Entry{one, other}, short); err == nil {
		t.Errorf("two images: got %q, want an error", got)
	}
}
