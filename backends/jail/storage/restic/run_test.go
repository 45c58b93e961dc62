package restic

import (
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

// The message is that of restic 0.18.1.
func TestSummary_redactsWhatJSONHasEscaped(t *testing.T) {
	config := Config{variables: apijail.SecretData{apijail.RepositoryKey: []byte("/srv/r&d")}}

	const stderr = `{"message_type":"exit_error","code":10,"message":"Fatal: repository does not exist\n/srv/r\u0026d"}`
	const want = "Fatal: repository does not exist $RESTIC_REPOSITORY"

	if got := (Repository{Config: config}).summary([]byte(stderr)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummary_redactsBeforeItCuts(t *testing.T) {
	r := Repository{Config: Config{variables: apijail.SecretData{apijail.PasswordKey: []byte("hunter2  with a long tail")}}}

	if got := r.summary([]byte(strings.Repeat("x", 485) + " hunter2  with a long tail")); strings.Contains(got, "hunter") {
		t.Errorf("got %q", got)
	}
}
