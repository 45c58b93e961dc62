package nodeagent

import (
	"errors"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
)

func TestAgent_waitsForFactsAndNodeConfigs(t *testing.T) {
	away := errors.New("read nodeconfigs: connection refused")
	for _, tt := range []struct {
		name                string
		synced, known       bool
		sourceErr, factsErr error
		wantReady           bool
		wantWhy             string
	}{
		{name: "the start", wantWhy: "NodeConfigs not synced yet"},
		{name: "the server is away", sourceErr: away, wantWhy: away.Error()},
		{name: "facts come first", known: true, wantWhy: "NodeConfigs not synced yet"},
		{name: "NodeConfigs come first", synced: true, wantWhy: "facts not collected yet"},
		{name: "no Node of that name", synced: true, factsErr: errors.New("no Node n"), wantWhy: "no Node n"},
		{name: "both are there", synced: true, known: true, wantReady: true},
		{name: "the server is away later", synced: true, known: true, sourceErr: away, wantReady: true, wantWhy: away.Error()},
		{name: "facts cannot be collected later", synced: true, known: true, factsErr: errors.New("no Node n"), wantReady: true},
	} {
		c := &catalog{synced: tt.synced, sourceErr: tt.sourceErr, facts: factCache{err: tt.factsErr}}
		if tt.known {
			c.facts.current = new(facts.Facts)
		}
		if got := c.ready(); got != tt.wantReady {
			t.Errorf("%s: ready %v", tt.name, got)
		}
		if got := nodeconfig.ErrorText(c.err()); got != tt.wantWhy {
			t.Errorf("%s: the probe reports %q, want %q", tt.name, got, tt.wantWhy)
		}
	}
}

func TestCatalog_aTombstoneIsNoDocument(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		c := catalog{entries: map[string]entry{"a": {document: &nodeconfig.Document{Metadata: nodeconfig.Metadata{Deleted: deleted}}}}}

		if got := c.hasDocuments(); got == deleted {
			t.Errorf("deleted: %t; got %t", deleted, got)
		}
	}
}
