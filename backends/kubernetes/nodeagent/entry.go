package nodeagent

import (
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/apiserver"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
)

// An entry is the state of one NodeConfig between runs. It is the only record of runs
// that changed nothing.
type entry struct {
	declared
	begun declared // as it was when the last run began
	reads []string // titles of referenced ConfigMaps and Secrets

	early   bool     // existed when the agent started, and has not run since
	ranFor  trigger  // of the last run
	inPlace trigger  // of the last run after which the machine matched; zero: none
	cause   string   // what the last run changed, and why; empty: nothing
	pending bool     // a restart is pending
	said    string   // last logged error
	notes   []string // what an operator should know of the last run
}

// declared is what a NodeConfig says. It can be edited during a run.
type declared struct {
	config    *nodeconfig.Config // from the source; nil: only a journal is left
	of        *nodeconfig.Config // the valid content to manage; nil: none
	content   *nodeconfig.Config // of after Resolve; without the results of templates
	scheduled trigger            // of the scheduled run; zero: none is scheduled
}

// claimant returns the content whose claims count.
func (e *entry) claimant() *nodeconfig.Config {
	if e.content != nil {
		return e.content
	}
	return e.config
}

// unread reports whether a referenced ConfigMap or Secret is not known yet.
func (e *entry) unread() bool {
	return e.content != nil && errors.Is(e.content.Err, apiserver.ErrPending)
}

// A trigger identifies what a run is for. When it changes, the entry becomes due: at
// once, or after this node's delay.
type trigger struct {
	uid                   types.UID
	generation            int64
	interval              time.Duration
	digest, err, conflict string
	secrets               drift.Secret
	excluded              bool
}

func (a *agent) trigger(id string, e *entry) trigger {
	if e.config == nil {
		return trigger{}
	}
	t := trigger{
		uid: e.config.UID, generation: e.config.Generation, interval: a.interval(e),
		err: nodeconfig.ErrorText(e.config.Err), conflict: nodeconfig.ErrorText(a.machine.Claims.Conflict(id)),
	}
	if c := e.content; c != nil {
		t.digest, t.secrets, t.excluded = c.Digest, c.Secrets, c.Excluded
		if c.Err != nil {
			t.err += "\n" + c.Err.Error()
		}
	}
	return t
}

// managed reports whether runs apply the NodeConfig, or would if it were not suspended.
func (a *agent) managed(id string, e *entry) bool {
	return e.content != nil && e.content.Err == nil && !e.content.Excluded && a.machine.Claims.Conflict(id) == nil
}

// interval returns the time between two runs of an entry.
func (a *agent) interval(e *entry) time.Duration {
	if e.config != nil && e.config.Interval > 0 {
		return e.config.Interval
	}
	return a.settings.DefaultInterval
}
