package nodeagent

import (
	"strings"
	"testing"
	"time"
)

// Host facts override the file, and that is logged once.
func TestAgent_hostFactsTakePrecedence(t *testing.T) {
	w := newDirFixture(t)
	w.osRelease(t, "ID=debian\n")
	w.factsFile(t, "os: {id: rocky, versionID: '13'}\n")
	w.write(t, "a.yaml", with("a", "{{ .OS.ID }} {{ .OS.VersionID }}", ""))
	w.later(t, time.Hour)
	if got := w.content(t, "a"); got != "debian 13" {
		t.Errorf("content %q", got)
	}
	if n := strings.Count(w.log.String(), "the host reports a different value"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, &w.log)
	}
}
