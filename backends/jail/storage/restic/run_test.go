package restic

import (
	"errors"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

// The message is that of restic 0.18.1.
func TestSummary_redactsWhatJSONHasEscaped(t *testing.T) {
	config := Config{variables: apijail.SecretData{apijail.RepositoryKey: []byte("/srv/r&d")}}

	const stderr = `{"message_type":"exit_error","code":10,"message":"Fatal: repository does not exist\n/srv/r\u0026d"}`
	const want = "repository does not exist $RESTIC_REPOSITORY"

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

// The causes are those of restic 0.14 and 0.18.
func TestFailure_isOnlyMissingIfTheStorageSaysSo(t *testing.T) {
	for cause, want := range map[string]bool{
		"stat /srv/config: no such file or directory":                         true,
		"<config/> does not exist":                                            true,
		"Stat: The specified key does not exist.":                             true,
		"Stat: The specified bucket does not exist":                           true,
		"Stat: The access key ID you provided does not exist in our records.": false,
		"Stat: Access Denied.":                                                false,
		"dial tcp 127.0.0.1:1: connect: connection refused":                   false,
	} {
		interrupts := 0
		retried := errorOutput{interrupt: func() { interrupts++ }}

		for range 3 {
			_, _ = retried.Write([]byte(openRetry + "1.2s: " + cause + "\n"))
		}

		if interrupts != 1 || string(retried.cause) != "unable to open config file: "+cause {
			t.Errorf("%s: %d interrupts, for %s", cause, interrupts, retried.cause)
		}

		for _, stderr := range []string{string(retried.data), "Fatal: " + cause + "\n" + openQuestion} {
			if got := errors.Is(&failure{stderr: stderr}, ErrMissing); got != want {
				t.Errorf("%s: missing is %t", stderr, got)
			}
		}
	}
}
