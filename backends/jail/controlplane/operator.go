package controlplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/wait"
)

// keepOperatorValid renews the certificate in operator.json whenever it is due. The CLI only renews a certificate while
// someone uses it. This one must never expire, because it is needed to create new tokens for all other users.
func (s *server) keepOperatorValid(ctx context.Context) {
	for ctx.Err() == nil {
		if err := s.renewOperator(ctx); err != nil {
			s.env.Log.Warn("cannot renew the operator's certificate", "err", err)
		}

		_ = wait.Sleep(ctx, time.Minute) // the loop checks ctx
	}
}

// renewOperator signs the new certificate itself, so that it also works on a control plane that does not lead. The
// certificate of a revoked operator is harmless, because the leader checks the key for each request.
func (s *server) renewOperator(ctx context.Context) error {
	operator, err := clusterclient.Load(s.contextFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !operator.Due(s.env.Now()) {
		return err
	}

	if !bytes.Equal(operator.Issuer(), s.ca.Issuer()) {
		return fmt.Errorf("%s belongs to another cluster: remove the file, and restart the control plane", s.contextFile())
	}

	operator.Certificate, err = s.ca.Sign(operator.PublicKey(), clusterapi.RoleOperator, operator.Name, s.env.Now())
	if err != nil {
		return err
	}

	return operator.Save(ctx, s.contextFile())
}
