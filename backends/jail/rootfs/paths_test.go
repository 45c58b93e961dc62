package rootfs

import (
	"testing"
)

func TestCoveredBy(t *testing.T) {
	for file, want := range map[string]bool{"/data": true, "/data/a": true, "/database": false, "/data/../etc": false, "/": false} {
		if got := CoveredBy(file, []string{"/other", "/data"}); got != want {
			t.Errorf("%s: got %t", file, got)
		}
	}
}
