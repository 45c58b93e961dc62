package identity

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/pki"
)

// concurrentRenewals is how long after a renewal the replaced certificate may return without meaning anything. Commands
// that start together all present the old certificate.
const concurrentRenewals = time.Hour

// NoteRenewal records that a user has exchanged the certificate of peer for a new one.
//
// If a user presents a certificate that has been replaced already, the user does not keep the new ones. That happens
// when each CI job copies its context file from a secret. The old certificate's expiry is then the one that matters.
func (r *Registry) NoteRenewal(peer pki.Peer, now time.Time) {
	record := r.identities[peer.Name]

	// Agents and control planes renew their own credentials, so those have no expiry on record.
	if record.Expires.IsZero() || r.Authenticate(peer) != nil {
		return
	}

	lastRenewal := record.Expires.Add(-pki.Lifetime)

	switch {
	case peer.Expires.After(record.Replaced):
		record.Replaced = peer.Expires
		record.Expires = now.Add(pki.Lifetime)
	case now.Sub(lastRenewal) > concurrentRenewals:
		record.Expires = peer.Expires
	}

	r.put(record)
}

// Expiring returns the users whose certificates expire within [clusterapi.ExpiryWarning]. A certificate that is in use
// and can be saved is renewed long before that. An expired certificate is omitted, because its user either has got an
// error with instructions, or no longer needs access.
func (r *Registry) Expiring(now time.Time) (expiring []clusterapi.Credential) {
	for _, user := range r.List() {
		left := user.Expires.Sub(now)

		if !user.Revoked && left > 0 && left < clusterapi.ExpiryWarning {
			expiring = append(expiring, clusterapi.Credential{
				Kind:    clusterapi.UserCredential,
				Name:    user.Name,
				Expires: user.Expires,
			})
		}
	}

	return expiring
}
