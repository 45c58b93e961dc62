package jailapi

import (
	"strings"
	"testing"
)

func TestReadSet_refusesWithoutQuotingASecret(t *testing.T) {
	for _, body := range []string{
		"secrets: [*hunter2]",
		"secrets: [{apiVersion: keel/v1, kind: Secret, metadata: {name: a}, data: {a: hunter2}}]",
		"jails: [{kind: Jail}]",
		"jails: [null]",
		"newer: true",
	} {
		if _, err := ReadSet([]byte(body)); ReasonOf(err) != Invalid || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v", body, err)
		}
	}
}
