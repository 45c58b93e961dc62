package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

var errReplaced = errors.New("another request has replaced the spec: compare with keel diff")

// superseded returns an error if a jail has settled in a state that a later request asked for.
// It cannot detect a change of only sensitive values, which the status withholds.
func superseded(pattern string, body any, now *jailapi.JailStatus) error {
	if pattern == jailapi.StopJail && !now.Record.Stopped {
		return fmt.Errorf("another request has started the jail again (see keel get jails %s)", now.Name)
	}

	sent, ok := body.(*apijail.Jail)
	if !ok || now.Record.Spec == nil {
		return nil
	}

	want, wantErr := json.Marshal(sent.Redacted().Spec)
	have, haveErr := json.Marshal(now.Record.Spec.Spec)
	if err := errors.Join(wantErr, haveErr); err != nil || bytes.Equal(want, have) {
		return err
	}

	return errReplaced
}
