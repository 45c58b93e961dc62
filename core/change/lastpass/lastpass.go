// Package lastpass stores the outcome of the last pass over a host's folder of documents. keel apply and the node agent
// write the Record, and keel status reads it. The history cannot serve this purpose, because it lists only changes, and
// an unreadable document changes nothing.
package lastpass

import (
	"context"
	"io/fs"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// File is the path of the Record below the host's root.
const File = "/var/lib/keel/last-pass.json"

const (
	// Renewal is how often a running agent stores its Record, even if nothing has changed.
	Renewal = 10 * time.Minute
	// maxAge is the age at which the Record of an agent is overdue. It allows for a run of one hour, during which the
	// agent may store nothing.
	maxAge = time.Hour + 2*Renewal
)

// A Record stores when an agent or keel apply last processed the host's documents, and which of
// them were unreadable or failed.
type Record struct {
	Time   time.Time `json:"time"`
	Folder string    `json:"folder"`
	// Agent is empty for a single pass, as by keel apply.
	Agent AgentState `json:"agent,omitempty"`
	// Unreadable has a message for each file that the pass could not read.
	Unreadable []string `json:"unreadable,omitempty"`
	// Failed maps the name of each document that has failed to its error. An agent leaves it empty, because it stores a
	// status for each NodeConfig.
	Failed map[string]string `json:"failed,omitempty"`
}

// An AgentState says whether an agent was still running, or was stopping, when it saved a Record.
type AgentState string

// The states of an agent.
const (
	Running AgentState = "running"
	Stopped AgentState = "stopped"
)

// HasLiveAgent reports whether an agent seems to be running: it saved r less than maxAge ago, and
// has not reported that it stopped.
func (r Record) HasLiveAgent(now time.Time) bool {
	return r.Agent == Running && now.Sub(r.Time) < maxAge
}

func format() statefile.Format { return statefile.Format{Version: 1, MaxSize: 16 << 20} }

// Load returns the record of a host, or the zero value if there is none.
func Load(tree *host.Tree) (r Record, _ error) {
	if err := format().Load(tree, File, &r); !statefile.IsMissing(err) {
		return r, err
	}

	return Record{}, nil
}

// Save stores r as the outcome of the host's latest run. The outcome of a one-off command, such as
// keel apply, is stored only if it has errors and no agent is running.
func Save(ctx context.Context, tree *host.Tree, r Record) error {
	stored, loadErr := Load(tree) // a corrupt record is replaced

	// A one-off run without problems only removes the earlier record, so that an apply without
	// changes writes nothing.
	switch {
	case r.Agent == "" && stored.HasLiveAgent(r.Time):
		return nil
	case r.Agent != "" || len(r.Unreadable)+len(r.Failed) > 0:
		return format().Save(ctx, tree.Own(), File, r, host.Attr{Parents: 0o755, Mode: new(fs.FileMode(0o600))})
	case stored.Folder != "" && strings.HasPrefix(r.Folder, stored.Folder+"/"):
		return nil // the success of a subfolder says nothing about the rest of the folder
	case loadErr == nil && stored.Time.IsZero():
		return nil
	default:
		return format().Remove(tree.Own(), File)
	}
}
