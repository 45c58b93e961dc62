package cluster

import (
	"bytes"
	"crypto/ed25519"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func TestLostNode_isToldToStopOnceItsKeyIsInvalid(t *testing.T) {
	for steps, want := range map[string]jailapi.Reason{
		"lose":         0,
		"revoke":       jailapi.Unauthenticated, // its database is the only one, and keeps running
		"lose revoke":  jailapi.Gone,
		"revoke lose":  jailapi.Gone,
		"lose replace": jailapi.Gone,
	} {
		s := withData()
		old := s.hostOf("db-0")

		for step := range strings.FieldsSeq(steps) {
			switch step {
			case "lose":
				s.lose(old)
			case "revoke":
				must.Get(s.Revoke(old.name))
			case "replace":
				token := clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour, Node: old.name}
				must.Do(s.Identities().AddToken("new", "", token, s.clock))

				join := clusterapi.JoinRequest{Secret: "new", Name: old.name, PublicKey: bytes.Repeat([]byte{7}, ed25519.PublicKeySize)}
				join.Address = old.heartbeat.Address

				_, _, err := s.Join(join, s.clock)
				must.NoError(t, err)
			}
		}

		s.commit(s.Journal().TakeWrites())
		s.restart()

		err := s.Identities().Authenticate(pki.Peer{Name: old.name, Role: clusterapi.RoleNode, Key: make([]byte, ed25519.PublicKeySize)})
		if jailapi.ReasonOf(err) != want {
			t.Errorf("%s: got %v", steps, err)
		}
	}
}
