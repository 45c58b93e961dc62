package nodeagent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// eventLog is a list of Events, one line each.
type eventLog []string

func (l *eventLog) Event(name string, uid types.UID, kind, reason, message string) {
	*l = append(*l, strings.Join([]string{name, kind, reason, message}, " "))
}

// take returns the Events since the last call.
func (l *eventLog) take() []string {
	all := *l
	*l = nil
	return all
}

// A change gives one Event; a lasting state gives no more.
func TestAgent_emitsEvents(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	sink := new(eventLog)
	f.agent.reporter.event = sink.Event
	for _, tt := range []struct {
		name string
		do   func()
		wait time.Duration
		want []string
	}{
		{"nothing to do", func() {}, 20 * time.Minute, nil},
		{"an edit", func() { f.write(t, "a.yaml", nodetest.Doc("a", "two")) }, pollInterval, []string{"a Normal Changed configuration applied; edited: /etc/a (value)"}},
		{"drift", func() { f.edit(t, "a", "by hand") }, 20 * time.Minute, []string{"a Normal Changed configuration applied; drifted: /etc/a (value)"}},
		{"a handler that fails", func() {
			*f.Handler.Fail = errors.New("disk on fire")
			f.write(t, "x.yaml", strings.Replace(nodetest.Doc("x", "one"), "type: setting", "type: write-only", 1))
		}, time.Hour, []string{"x Normal Changed configuration applied; first run: /etc/x", "x Warning Failed disk on fire"}},
		{"it works again", func() { *f.Handler.Fail = nil }, time.Hour, []string{"x Normal Recovered recovered"}},
		{"another that wants the same", func() { f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "/etc/b", "/etc/a", 1)) }, time.Hour,
			[]string{"b Warning Conflict "}},
		{"a service that fails to start", func() {
			f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["a.service"].Fails = 1 })
			f.write(t, "c.yaml", strings.Replace(nodetest.Doc("c", "one"), "spec: {", "spec: {services: [a.service], ", 1))
		}, pollInterval, []string{"c Normal Changed configuration applied; first run: /etc/c (value)", "c Warning Failed ", "c Warning RestartPending services must be restarted to pick up a change"}},
		{"and starts at the next try", func() {}, time.Minute, []string{"c Normal Changed services restarted", "c Normal Recovered recovered"}},
	} {
		tt.do()
		f.later(t, tt.wait)
		got := sink.take()
		for i, line := range got { // compare only the beginning of long ones
			if i < len(tt.want) && strings.HasSuffix(tt.want[i], " ") && strings.HasPrefix(line, tt.want[i]) {
				got[i] = tt.want[i]
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
