package v1alpha1

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/kata"
)

func TestValidate_refusesWhatWouldDisableASafeguard(t *testing.T) {
	for fields, want := range map[string]string{
		"mode: Audit, rollout: {disruption: Drain}": "<nil>",
		"rollout: {disruption: Reboot}":             "<nil>",
		"mode: audit":                               "must be Enforce or Audit",
		"rollout: {disruption: drain}":              "must be None, Drain or Reboot",
		"rollout: {onFailure: rollback}":            "must be Halt or Rollback",
		"rollout: {healthChecks: [' ']}":            "must not be empty",
		"rollout: {maxFailed: 501}":                 "must be from 0 to 500",
		"rollout: {minReadySeconds: -1}":            "must be from 0",
		"rollout: {minReadySeconds: 900}":           "must be less than",
		"rollout: {unhealthySeconds: 4}":            "must be from 5",
		"resources: [{type: file}]":                 "cannot be combined",
	} {
		_, err := parseOne([]byte(head + "spec: {type: file, " + fields + "}"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", fields, err, want)
		}
	}
}

func TestReadKataConfig(t *testing.T) {
	const selector = "nodeSelector: {matchLabels: {a: b}}"

	for _, tt := range []struct{ fields, want string }{
		{selector, "<nil>"},
		{selector + ", restartService: --force", "spec.restartService"},
		{selector + ", rollout: {retry: -1}", "spec.rollout.retry"},
		{"nodeSelector: {}", "names no label"},
		{"nodeSelector: {matchLabels: {" + kata.Label + ": a}}", "uses the label"},
		{"nodeSelector: {matchExpressions: [{key: " + kata.Label + ", operator: Exists}]}", "uses the label"},
	} {
		text := strings.Replace(head, "NodeConfig", KataConfigKind, 1) + "spec: {source: {kind: Secret, name: a}, " + tt.fields + "}"

		value, err := document.ReadOne([]byte(text))
		if err == nil {
			_, err = ReadKataConfig(value)
		}

		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.fields, err, tt.want)
		}
	}
}

func TestValidate_refusesAMisspeltSensitiveMark(t *testing.T) {
	for _, value := range []string{"true", "True", "yes", "false", ""} {
		var nc NodeConfig

		nc.Annotations = map[string]string{SensitiveAnnotation: value}

		if got := fmt.Sprint(nc.Validate().Err()); strings.Contains(got, `must be "true"`) == (value == "true") {
			t.Errorf("%q: got %s", value, got)
		}
	}
}
