package jailapi

import (
	"testing"
)

func TestLatestBackup_doesNotGuess(t *testing.T) {
	first := Backup{ID: "1", Series: "original", Host: "a"}
	second := Backup{ID: "2", Series: "original", Host: "a"}
	successor := Backup{ID: "3", Series: "successor"}

	for _, tt := range []struct {
		backups        []Backup
		lostHost, want string
	}{
		{nil, "a", ""},
		{[]Backup{first, successor, second}, "", ""},
		{[]Backup{{Series: "earlier", Host: "a"}, second}, "b", ""},
		{[]Backup{first, second}, "", "2"},
		{[]Backup{successor, second}, "a", "2"},
		{[]Backup{first, successor}, "a", ""},
		{[]Backup{first, successor}, "", ""},
	} {
		if got, certain := LatestBackup(tt.backups, tt.lostHost); got.ID != tt.want || certain != (tt.want != "") {
			t.Errorf("%+v: got %q, certain: %t", tt, got.ID, certain)
		}
	}
}
