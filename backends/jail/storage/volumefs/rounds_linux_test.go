package volumefs

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestRound_copiesNoLargeFileInVain(t *testing.T) {
	large := &unix.Stat_t{Blocks: smallRemainder / blockUnit}

	for name, tt := range map[string]struct {
		live, reflinks, settled, copied, want bool
	}{
		"quiet":          {live: true, settled: true},
		"still changing": {live: true, want: true},
		"changed again":  {live: true, settled: true, copied: true, want: true},
		"with reflinks":  {live: true, reflinks: true},
		"in the pause":   {copied: true},
	} {
		r := &round{Mirror: &Mirror{reflinks: tt.reflinks, stamps: map[string]stamp{}}, live: tt.live}
		if tt.copied {
			r.stamps["file"] = stamp{}
		}

		if got := r.postpones("file", large, tt.settled); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
