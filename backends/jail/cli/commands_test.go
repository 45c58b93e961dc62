package cli

import (
	"strings"
	"testing"
)

func TestEscapingWriter_passesNoEscapeSequence(t *testing.T) {
	var terminal strings.Builder

	_, err := escapingWriter{&terminal}.Write([]byte("a\tb\n\x1b]52;c;x\a\r"))
	if got := terminal.String(); err != nil || !strings.HasPrefix(got, "a\tb\n") || strings.ContainsAny(got, "\x1b\a\r") {
		t.Errorf("got %q, %v", got, err)
	}
}
