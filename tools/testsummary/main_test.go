package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSummarize(t *testing.T) {
	const events = `
{"Action":"pass","Package":"a","Test":"TestOne"}
{"Action":"output","Package":"a","Test":"TestTwo","Output":"    a_test.go:1: needs root: run the tests as root\n"}
{"Action":"output","Package":"b","Test":"TestTwo","Output":"    b_test.go:1: needs etcd: download it\n"}
{"Action":"output","Package":"a","Test":"TestTwo","Output":"--- SKIP: TestTwo (0.00s)\n"}
{"Action":"skip","Package":"a","Test":"TestTwo"}
{"Action":"pass","Package":"a"}
{"Action":"skip","Package":"b","Test":"TestTwo"}
{"Action":"output","Package":"b","Test":"TestThree","Output":"    b_test.go:2: needs root: run the tests as root\n"}
{"Action":"skip","Package":"b","Test":"TestThree"}
{"Action":"skip","Package":"b","Test":"TestFour"}
{"Action":"pass","Package":"b","Test":"TestFive"}
{"Action":"fail","Package":"b","Test":"TestSix"}
{"Action":"fail","Package":"b"}
{"Action":"skip","Package":"without/tests"}
{"Action":"build-fail","ImportPath":"c [c.test]"}
{"Action":"fail","Package":"c"}
`

	const want = `Passed:  2 tests in 2 packages
Skipped: tests that need root (2), etcd (1)
Skipped: no reason given (1)
FAILED:  b
FAILED:  c
`

	got, err := summarize(strings.NewReader(events))
	if err != nil {
		t.Fatal(err)
	}

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	if _, err := summarize(strings.NewReader(events + `{"Action":`)); err == nil {
		t.Error("truncated events were accepted")
	}
}
