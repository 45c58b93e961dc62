package controlplane

import (
	"errors"
	"io/fs"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/wait"
)

// keepOperatorValid renews the certificate in operator.json whenever it is due, while this control plane is the leader.
// The CLI only renews a certificate while someone uses it. This one must never expire, because it is needed to create
// new tokens for all other users.
func (s *server) keepOperatorValid(t *term) {
	for t.ctx.Err() == nil {
		if err := s.renewOperator(t); err != nil {
			s.env.Log.Warn("cannot renew the operator's certificate", "err", err)
		}

		_ = wait.Sleep(t.ctx, time.Minute) // the loop checks ctx
	}
}

func (s *server) renewOperator(t *term) error {
	operator, err := clusterclient.Load(s.contextFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !operator.Due(s.env.Now()) {
		return err
	}

	peer := pki.Peer{Role: clusterapi.RoleOperator, Name: operator.Name, Key: operator.PublicKey()}
	if isKnown := t.cluster.Identities().Authenticate(peer) == nil; !isKnown {
		return nil
	}

	operator.Certificate, err = s.ca.Sign(peer.Key, peer.Role, peer.Name, s.env.Now())
	if err != nil {
		return err
	}

	return operator.Save(t.ctx, s.contextFile())
}
