package controller

import (
	"errors"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/contract"
)

const kataConfig = `apiVersion: keel.tlspu.io/v1alpha1
kind: KataConfig
metadata: {name: kata}
spec:
  nodeSelector: {matchLabels: {runtime: kata}}
  source: {kind: ConfigMap, name: kata}
`

func TestKind(t *testing.T) {
	var docs []plugin.Doc
	for _, text := range []string{kataConfig, strings.Replace(kataConfig, "runtime: kata", "", 1), kataConfig, kataConfig + "kind: KataConfig\n"} {
		v, err := document.ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		docs = append(docs, plugin.Doc{Source: "a.yaml", Value: v})
	}
	want := []struct {
		code int
		text string
	}{
		{0, ""},
		{report.ExitInvalid, "line 5: spec.nodeSelector: names no label"},
		{report.ExitInvalid, "metadata.name: KataConfig kata is already defined in a.yaml"},
		{report.ExitUnreadable, "kind: is duplicated"},
	}
	check := func(i int, err error, text string) {
		t.Helper()
		code := 0
		if exit, ok := errors.AsType[*report.ExitError](err); ok {
			code = exit.Code
		}
		if code != want[i].code || (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
			t.Errorf("document %d: exit code %d, %v, want %d, %s", i+1, code, err, want[i].code, text)
		}
	}
	for i, err := range Kind().Validate(t.Context(), plugin.Env{}, docs) {
		check(i, err, want[i].text)
	}
	targets, err := Kind().Targets(t.Context(), plugin.Env{}, docs)
	if err != nil || len(targets) != len(docs) {
		t.Fatalf("%d targets, %v", len(targets), err)
	}
	want[0].text = "use kubectl apply -f"
	for i, target := range targets {
		_, _, err := target.Observe(t.Context())
		check(i, err, want[i].text)
	}

	want[0].code = report.ExitFailed
	check(0, contract.ApplyOne(t.Context(), Kind(), plugin.Env{}, docs[0], false).Err, want[0].text) // keel apply needs no root for it
}
