package host

import (
	"testing"
)

func TestFingerprint_Equal_comparesEachField(t *testing.T) {
	for _, other := range []Fingerprint{{Absent: true}, {Mode: 1}, {UID: 1}, {GID: 1}, {Link: []byte("a")}, {SHA256: "a"}} {
		if same := other; other.Equal(Fingerprint{}) || !other.Equal(same) {
			t.Errorf("%+v is compared wrongly", other)
		}
	}
}
