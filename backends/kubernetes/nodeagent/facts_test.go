package nodeagent

import (
	"strings"
	"testing"
	"time"
)

// Host facts override the file, and that is logged once.
func TestAgent_hostFactsTakePrecedence(t *testing.T) {
	f := newDirFixture(t)
	f.osRelease(t, "ID=debian\n")
	f.factsFile(t, "os: {id: rocky, versionID: '13'}\n")
	f.write(t, "a.yaml", with("a", "{{ .OS.ID }} {{ .OS.VersionID }}", ""))
	f.later(t, time.Hour)
	if got := f.content(t, "a"); got != "debian 13" {
		t.Errorf("content %q", got)
	}
	if n := strings.Count(f.log.String(), "the host reports a different value"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, &f.log)
	}
}
