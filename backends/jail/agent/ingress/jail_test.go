package ingress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

func TestJailSpec_cannotChangeItsFiles(t *testing.T) {
	volumes := JailSpec("linux", "", "/files", apijail.Resources{}).Spec.Volumes

	if len(volumes) != 1 || volumes[0].HostPath != "/files" || !volumes[0].ReadOnly {
		t.Errorf("got %+v", volumes)
	}
}

// scriptedCheck gives the result of nginx -t for the candidate. All other commands succeed.
type scriptedCheck struct {
	driver.Jails
	status int
	stderr string
	err    error
}

func (s scriptedCheck) Exec(_ context.Context, _ string, c driver.Command, streams command.Streams) (int, error) {
	if !strings.HasSuffix(strings.Join(c.Argv, " "), "/"+candidateFile+" -t") {
		return 0, nil
	}

	_, _ = io.WriteString(streams.Err, s.stderr)

	return s.status, s.err
}

func TestJailServer_passesOnlyWhatNginxAccepts(t *testing.T) {
	for name, tt := range map[string]struct {
		check            scriptedCheck
		passes, rejected bool
	}{
		"valid":   {passes: true},
		"invalid": {check: scriptedCheck{status: 1, stderr: "[emerg] 1#1: bad"}, rejected: true},
		"killed":  {check: scriptedCheck{status: 137, stderr: strings.Repeat("x", 1<<16)}},
		"no jail": {check: scriptedCheck{err: driver.ErrNotFound}},
	} {
		j := jailServer{Options: Options{Jail: JailSpec("linux", "", "/files", apijail.Resources{}), Jails: tt.check}}

		err := j.test(t.Context())
		if (err == nil) != tt.passes || errors.Is(err, errRejected) != tt.rejected || len(fmt.Sprint(err)) > 2048 {
			t.Errorf("%s: got %.200v", name, err)
		}
	}
}

func TestWithSocketMemory(t *testing.T) {
	for own, want := range map[apijail.Memory]apijail.Memory{"256M": "356M", "": ""} {
		if got := WithSocketMemory(apijail.Resources{Memory: own}, 100<<20).Memory; got != want {
			t.Errorf("%q: got %q, want %q", own, got, want)
		}
	}
}
