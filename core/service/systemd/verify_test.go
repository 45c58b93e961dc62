package systemd

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// timeline returns a client whose unit has the properties states[n] during second n, and
// the last ones from then on.
func timeline(journal string, states ...string) Client {
	start := time.Now()
	return Client{Query: func(_ context.Context, argv []string) ([]byte, error) {
		if argv[0] == "journalctl" {
			return []byte(journal), nil
		}
		state := states[min(int(time.Since(start).Seconds()), len(states)-1)]
		return []byte(strings.ReplaceAll("ActiveState=active InvocationID=a Result=success "+state, " ", "\n")), nil
	}}
}

func TestVerifier_Await(t *testing.T) {
	const crashed = " Result=exit-code ExecMainCode=1 ExecMainStatus=2"
	for _, tt := range []struct {
		name    string
		states  []string
		seconds int
		wantErr string
	}{
		{"stable", []string{""}, 5, ""},
		{"earlier crashes", []string{"NRestarts=7"}, 5, ""},
		{"slow start", []string{"ActiveState=activating", ""}, 6, ""},
		{"reload", []string{"", "ActiveState=reloading", ""}, 5, ""},
		{"manual restart", []string{"", "ActiveState=inactive Job=1", "InvocationID=b"}, 7, ""},
		{"failure at the very end", []string{"", "", "", "", "", "ActiveState=failed" + crashed}, 5, "exit status 2"},
		{"waiting to be restarted", []string{"", "ActiveState=activating SubState=auto-restart" + crashed}, 1, "exit status 2"},
		{"restarted between polls", []string{"", "InvocationID=b NRestarts=1"}, 1, "restarted by systemd"},
		{"never active", []string{"ActiveState=activating"}, 95, "did not become active"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v, c, start := Verifier{Window: DefaultWindow}, timeline("", tt.states...), time.Now()
				s, _ := c.State(t.Context(), "a")
				err := v.Await(t.Context(), c, v.Track("a", s), v.Track("b", s))
				if took := time.Since(start); int(took.Seconds()) != tt.seconds || !strings.Contains(fmt.Sprint(err), cmp.Or(tt.wantErr, "<nil>")) {
					t.Errorf("got %v after %s, want %q after %d s", err, took, tt.wantErr, tt.seconds)
				}
			})
		})
	}
}

func TestVerifier_Await_pollsLessOftenWithTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var polls []time.Duration

		start, unit := time.Now(), timeline("", "")
		c := Client{Query: func(ctx context.Context, argv []string) ([]byte, error) {
			polls = append(polls, time.Since(start)/time.Millisecond)
			return unit.Query(ctx, argv)
		}}

		v := Verifier{Window: DefaultWindow}
		s, _ := unit.State(t.Context(), "a")
		err := v.Await(t.Context(), c, v.Track("a", s))

		if want := []time.Duration{0, 250, 500, 1000, 2000, 3000, 4000, 5000}; err != nil || !slices.Equal(polls, want) {
			t.Errorf("got %v after polls at %d ms, want polls at %d ms", err, polls, want)
		}
	})
}

func TestState_StartedSince(t *testing.T) {
	tests := []struct {
		name        string
		before, now string
		want        bool
	}{
		{"the same invocation", "a", "a", false},
		{"another invocation", "a", "b", true},
		{"the first invocation", "", "a", true},
		{"unloaded", "a", "", false},
		{"a worker was replaced", "10,11", "10,12", false},
		{"a worker with a lower process ID was replaced", "5,10", "10,12", false},
		{"all processes were replaced", "10,11", "101,110", true},
	}

	for _, tt := range tests {
		if got := (State{InvocationID: tt.now}).StartedSince(tt.before); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

func TestVerifier_CrashLooping(t *testing.T) {
	for _, tt := range []struct {
		state State
		want  bool
	}{
		{State{ActiveState: "active"}, false},
		{State{ActiveState: "active", Restarts: 1, Uptime: time.Second}, true},
		{State{ActiveState: "active", Restarts: 1, Uptime: 10 * time.Second}, false},
		{State{ActiveState: "active", Restarts: 2, Uptime: 10 * time.Second}, true},
		{State{ActiveState: "active", Restarts: 99, Uptime: time.Minute}, false},
		{State{ActiveState: "inactive", Restarts: 99}, false},
		{State{ActiveState: "activating", Restarts: 1, Uptime: time.Minute}, true},
		{State{ActiveState: "activating", SubState: "auto-restart", Result: "signal"}, true},
		{State{ActiveState: "activating", SubState: "auto-restart", Result: "success"}, false},
	} {
		if got := (Verifier{Window: DefaultWindow}).CrashLooping(tt.state); got != tt.want {
			t.Errorf("%+v: got %t", tt.state, got)
		}
	}
}

// The error has the failed invocation's lines only, without what varies between attempts.
func TestVerifier_Diagnose(t *testing.T) {
	journal := `{"MESSAGE":"previous","_SYSTEMD_INVOCATION_ID":"a"}
{"MESSAGE":"Started.","UNIT":"x","INVOCATION_ID":"b"}
{"MESSAGE":"time=\"2026-10-15T12:00:00.123Z\" level=info\u001b","_SYSTEMD_INVOCATION_ID":"b"}
{"MESSAGE":[255]}
{"MESSAGE":"E1015 12:00:00.123456    4711 run.go:72] failed: ` + strings.Repeat("context: ", 50) + `bad maxPods"}
{"MESSAGE":"Main process exited","UNIT":"x","INVOCATION_ID":"b","EXIT_CODE":"exited","EXIT_STATUS":"1"}
{"MESSAGE":"next","_SYSTEMD_INVOCATION_ID":"c"}`
	got := Verifier{}.Diagnose(t.Context(), timeline(journal), "x", State{ActiveState: "active", InvocationID: "c"}).Error()
	if len(got) > 256 || !regexp.MustCompile(`^unit failed \(exit status 1\): failed: .*….*bad maxPods; earlier: level=info$`).MatchString(got) {
		t.Errorf("got %q", got)
	}
}
