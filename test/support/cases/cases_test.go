package cases

import "testing"

func TestCount(t *testing.T) {
	for _, tt := range []struct {
		name string
		ci   string
		soak string
		all  int
		want int
	}{
		{"a sample by default", "", "", 300, 60},
		{"never none", "", "", 1, 1},
		{"all in CI", "true", "", 300, 300},
		{"all in a campaign", "", "1", 300, 300},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("CI", tt.ci)
			t.Setenv("KEEL_SOAK", tt.soak)

			if got := Count(tt.all); got != tt.want {
				t.Errorf("Count(%d) = %d, want %d", tt.all, got, tt.want)
			}
		})
	}
}

func TestIncludes(t *testing.T) {
	t.Setenv("KEEL_SOAK", "")

	for i, byDefault := range map[int]bool{0: true, 4: true, 6: false, 10: true, 11: false} {
		for ci, want := range map[string]bool{"": byDefault, "true": true} {
			t.Setenv("CI", ci)

			if got := Includes(i); got != want {
				t.Errorf("CI=%s: Includes(%d) = %t, want %t", ci, i, got, want)
			}
		}
	}
}
