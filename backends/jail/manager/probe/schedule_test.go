package probe

import (
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestSchedule(t *testing.T) {
	docker := apijail.Probe{Schedule: apijail.DockerSchedule, PeriodSeconds: 10, FailureThreshold: 2}

	slowStart := docker
	slowStart.StartPeriodSeconds = 12

	tests := []struct {
		name    string
		probe   apijail.Probe
		results string
		want    string // the second of each check, and its result if that counts
	}{
		{"by default, at once and every second", apijail.Probe{}, "--+---+", "0- 1- 2+ 12 22 32- 33+"},
		{"Docker waits before the first", docker, "++", "10+ 20+"},
		{"Docker retries before the first success too", docker, "---+-", "10 20- 30- 40+ 50"},
		{"failures in the start period do not count", slowStart, "----", "5 10 15 25-"},
		{"a success ends the start period", slowStart, "+--", "5+ 15 25-"},
	}

	for _, tt := range tests {
		schedule := NewSchedule(&tt.probe, false)
		now := schedule.First()

		var checks []string

		for _, result := range tt.results {
			check := fmt.Sprint(now.Seconds())
			if schedule.Record(now, result == '+') {
				check += string(result)
			}

			checks = append(checks, check)
			now += schedule.Pause(now)
		}

		if got := strings.Join(checks, " "); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
