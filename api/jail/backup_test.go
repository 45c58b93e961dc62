package jail

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestBackup_Next(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}

	const layout = "2006-01-02 15:04 MST"

	for _, tt := range []struct {
		name  string
		every string
		at    string
		last  string
		want  string
	}{
		{"only an interval", "6h", "", "2027-01-08 15:10 CET", "2027-01-08 21:10 CET"},
		{"on time", "24h", "03:00", "2027-01-08 03:00 CET", "2027-01-09 03:00 CET"},
		{"after a late or manual one", "24h", "03:00", "2027-01-08 15:10 CET", "2027-01-09 03:00 CET"},
		{"later that night", "24h", "3:00", "2027-01-08 02:59 CET", "2027-01-08 03:00 CET"},
		{"weekly", "168h", "23:30", "2027-01-08 00:10 CET", "2027-01-14 23:30 CET"},
		{"summer time begins", "24h", "04:00", "2027-03-27 04:00 CET", "2027-03-28 04:00 CEST"},
		{"a time that is skipped", "24h", "02:30", "2027-03-27 02:30 CET", "2027-03-28 03:30 CEST"},
		{"a time that occurs twice", "24h", "02:30", "2027-10-31 02:30 CET", "2027-11-01 02:30 CET"},
	} {
		last, err := time.ParseInLocation(layout, tt.last, berlin)

		if got := (Backup{Every: tt.every, At: tt.at}).Next(last).Format(layout); err != nil || got != tt.want {
			t.Errorf("%s: got %s, %v, want %s", tt.name, got, err, tt.want)
		}
	}
}

func TestBackup_validatesTheTimeOfDay(t *testing.T) {
	for _, tt := range []struct {
		every   string
		at      string
		wantErr string
	}{
		{"24h", "03:00", ""},
		{"168h", "0:05", ""},
		{"24h", "24:00", "must be a time of day"},
		{"24h", "3am", "must be a time of day"},
		{"6h", "03:00", "must be a multiple of 24h"},
	} {
		volume := Volume{Name: "data", MountPath: "/data", Backup: Backup{Secret: "backups", Every: tt.every, At: tt.at}}
		jail := Jail{Spec: Spec{Volumes: []Volume{volume}}}

		text := jail.Validate().Err().Error() // the document lacks other fields
		if strings.Contains(text, ".backup.") != (tt.wantErr != "") || !strings.Contains(text, tt.wantErr) {
			t.Errorf("every %s at %s: got %s, want %q", tt.every, tt.at, text, tt.wantErr)
		}
	}
}
