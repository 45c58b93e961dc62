package regexp

import (
	"os"
	"testing"
)

func panics(f func()) (panicked bool) {
	defer func() { panicked = recover() != nil }()

	f()

	return false
}

func TestMustCompile_checksTheExpressionInATest(t *testing.T) {
	if !panics(func() { MustCompile("(") }) {
		t.Error("an invalid expression was accepted")
	}
}

func TestMustCompile_compilesAtTheFirstUse(t *testing.T) {
	program := os.Args[0]
	t.Cleanup(func() { os.Args[0] = program })

	os.Args[0] = "keel"

	if invalid := MustCompile("("); !panics(func() { invalid.MatchString("") }) {
		t.Error("an invalid expression was used")
	}

	if got := MustCompile(`(\d+)`).ReplaceAllString("a12", "<$1>"); got != "a<12>" {
		t.Errorf("got %q", got)
	}
}
