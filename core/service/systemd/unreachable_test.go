package systemd

import (
	"errors"
	"testing"
)

type systemctlError string

func (e systemctlError) Error() string       { return "exit status 1" }
func (e systemctlError) ErrorOutput() string { return string(e) }

func TestClassify_knowsTheWordsOfEachVersion(t *testing.T) {
	for output, want := range map[systemctlError]bool{
		"Failed to connect to bus: Host is down":                                 true,
		"Failed to connect to system scope bus via local transport: Broken pipe": true,
		"Failed to restart a.service: Unit a.service not found.":                 false,
	} {
		if got := errors.As(classify(output), new(*UnreachableError)); got != want {
			t.Errorf("%s: unreachable: %t", string(output), got)
		}
	}
}
