package identity

import (
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
)

// MaxTokenTTL limits how long a forgotten token can admit someone.
const MaxTokenTTL = 7 * 24 * time.Hour

// pruneInterval is the minimum time between two searches for expired tokens. Without it, adding thousands of hosts
// would scan all tokens once for each host.
const pruneInterval = time.Minute

func fingerprint(secret string) string { return pki.Fingerprint([]byte(secret)) }

func tokenID(hash string) string { return hash[:12] }

// AddToken stores a new join token under the hash of its secret. From time to time it also deletes the expired tokens.
func (r *Registry) AddToken(secret, creator string, request clusterapi.TokenRequest, now time.Time) error {
	roles := []string{clusterapi.RoleNode, clusterapi.RoleOperator, clusterapi.RoleViewer}
	if request.TTL <= 0 || request.TTL > MaxTokenTTL || !slices.Contains(roles, request.Role) {
		return jailapi.Invalid.Errorf(
			"a token needs a ttl greater than 0 and at most %gh, and the role node, operator or viewer", MaxTokenTTL.Hours())
	}

	if request.Node != "" && request.Role != clusterapi.RoleNode {
		return jailapi.Invalid.Errorf(
			"only a token with the role node can be restricted to a node: leave out --node or --role")
	}

	if now.Sub(r.prunedAt).Abs() > pruneInterval {
		r.prunedAt = now
		r.deleteTokens(func(_ string, token state.TokenRecord) bool { return now.After(token.Expires) })
	}

	if r.identities[creator].Revoked { // it may have been revoked since its request was authenticated
		return jailapi.Unauthenticated.Errorf("%s is revoked", creator)
	}

	r.putToken(fingerprint(secret), state.TokenRecord{
		Role:      request.Role,
		Expires:   now.Add(request.TTL),
		CreatedBy: creator,
		Node:      request.Node,
	})

	return nil
}

// Tokens returns the stored tokens, sorted by ID.
func (r *Registry) Tokens() []clusterapi.Token {
	all := make([]clusterapi.Token, 0, len(r.tokens))
	for _, hash := range state.SortedKeys(r.tokens) {
		token := r.tokens[hash]
		all = append(all, clusterapi.Token{
			ID:        tokenID(hash),
			Role:      token.Role,
			Expires:   token.Expires,
			CreatedBy: token.CreatedBy,
			UsedBy:    token.UsedBy.Name,
		})
	}

	return all
}

// Token returns the token with the given ID.
func (r *Registry) Token(id string) (clusterapi.Token, error) {
	for _, token := range r.Tokens() {
		if token.ID == id {
			return token, nil
		}
	}

	return clusterapi.Token{}, clusterapi.Missing("token", id)
}

// DeleteToken deletes the token with the given ID. An identity that has already redeemed the token remains valid.
func (r *Registry) DeleteToken(id string) (changed bool, err error) {
	found := r.deleteTokens(func(hash string, _ state.TokenRecord) bool { return tokenID(hash) == id })
	if !found {
		return false, clusterapi.Missing("token", id)
	}

	return true, nil
}

func (r *Registry) putToken(hash string, token state.TokenRecord) {
	r.tokens[hash] = token
	r.journal.Put(state.TokenPrefix+hash, token)
}

func (r *Registry) deleteTokens(match func(hash string, token state.TokenRecord) bool) (found bool) {
	var hashes []string
	for hash, token := range r.tokens {
		if match(hash, token) {
			hashes = append(hashes, hash)
		}
	}

	slices.Sort(hashes)

	for _, hash := range hashes {
		delete(r.tokens, hash)
		r.journal.Delete(state.TokenPrefix + hash)
	}

	return len(hashes) > 0
}
