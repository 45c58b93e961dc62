package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

var errReplaced = errors.New("another request has replaced the spec: compare with keel diff")

// superseded returns an error if someone else has overridden this command's change to a jail, by
// starting a jail that it stopped or by applying another spec. pattern and body are this command's
// request, and now is the jail's current status.
func superseded(pattern string, body any, now *jailapi.JailStatus) error {
	// A change that affects only sensitive values goes unnoticed, because the jail's status omits
	// those.
	if pattern == jailapi.StopJail && !now.Record.Stopped {
		return fmt.Errorf("another request has started the jail again (see keel get jails %s)", now.Name)
	}

	sent, ok := body.(*apijail.Jail)
	if !ok || now.Record.Spec == nil {
		return nil
	}

	want, wantErr := json.Marshal(declaredSpec(sent.Redacted()))
	have, haveErr := json.Marshal(declaredSpec(now.Record.Spec))
	if err := errors.Join(wantErr, haveErr); err != nil || bytes.Equal(want, have) {
		return err
	}

	return errReplaced
}

// declaredSpec returns the spec of a jail without the volumes for the image's VOLUME paths, which the agent adds
// itself.
func declaredSpec(j *apijail.Jail) apijail.Spec {
	spec := j.Spec
	spec.Volumes = slices.DeleteFunc(slices.Clone(spec.Volumes), func(v apijail.Volume) bool {
		return apijail.IsImageVolume(j.Metadata.Name, v.Name)
	})

	return spec
}
