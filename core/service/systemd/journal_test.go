package systemd

import (
	"slices"
	"testing"
)

// The entries are those of a real unit with RestartSec=0, newest first. journald looked up the
// invocation of the last line only after the next one had begun.
func TestAddJournal_lineAttributedToTheNextInvocation(t *testing.T) {
	entries := []journalEntry{
		{Invocation: "next", Message: "starting again"},
		{Unit: "a.service", Subject: "next", Message: "Started a.service."},
		{Unit: "a.service", Subject: "failed", Message: "Stopped a.service."},
		{Unit: "a.service", Subject: "failed", ExitCode: "exited", ExitStatus: "3"},
		{Invocation: "next", Message: "maxPods is not a number"},
		{Unit: "a.service", Subject: "failed", Message: "Started a.service."},
		{Invocation: "earlier", Message: "all is well"},
	}

	for _, invocation := range []string{"failed", ""} {
		var failure UnitError
		failure.addJournal(entries, invocation)

		if want := []string{"maxPods is not a number"}; !slices.Equal(failure.Log, want) {
			t.Errorf("invocation %q: got %q, want %q", invocation, failure.Log, want)
		}
	}
}
