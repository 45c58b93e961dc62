package freebsd

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestParseUsage(t *testing.T) {
	got, err := parseUsage("cputime=12\ndatasize=4096\nmemoryuse=5816320\nmaxproc=2\npcpu=150\nreadbps=0\n")
	want := driver.Usage{CPUTime: 12 * time.Second, Memory: 5816320, Cores: new(1.5)}

	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}

	if _, err := parseUsage("cputime=12\n"); err == nil {
		t.Error("a missing amount counts as 0")
	}
}

func TestLeftovers(t *testing.T) {
	const agent = 100

	processes := map[int]process{
		agent: {parent: 1},
		101:   {jail: 7, parent: agent}, // a session
		102:   {jail: 7, parent: 101},
		103:   {jail: 7, parent: 1},
		104:   {jail: 8, parent: 1},
	}

	if diff := cmp.Diff([]string{"103"}, leftovers(processes, 7, agent)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
