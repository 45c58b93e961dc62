package scheduler

import (
	"crypto/ed25519"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/pki"
)

type token struct {
	Role      string
	Expires   time.Time
	CreatedBy string
	UsedBy    clusterapi.Identity // may repeat its request if the response was lost
}

// maxTokenTTL limits how long a forgotten token can admit someone.
const maxTokenTTL = 7 * 24 * time.Hour

// AddToken stores the hash of a join secret, and removes expired ones.
func (c *Cluster) AddToken(secret, creator string, r clusterapi.TokenRequest, now time.Time) error {
	if r.TTL <= 0 || r.TTL > maxTokenTTL || !slices.Contains([]string{clusterapi.RoleNode, clusterapi.RoleOperator, clusterapi.RoleViewer}, r.Role) {
		return Errorf(http.StatusBadRequest, "a token needs a ttl greater than 0 and at most %gh, and the role node, operator or viewer", maxTokenTTL.Hours())
	}
	if now.Sub(c.tokensPruned).Abs() > time.Minute { // not for each of thousands of hosts
		c.tokensPruned = now
		c.deleteTokens(func(_ string, t token) bool { return now.After(t.Expires) })
	}
	if c.identities[creator].Revoked { // since its request was authenticated
		return Errorf(http.StatusUnauthorized, "%s is revoked", creator)
	}
	hash := pki.Fingerprint([]byte(secret))
	c.tokens[hash] = token{Role: r.Role, Expires: now.Add(r.TTL), CreatedBy: creator}
	c.write("token/"+hash, c.tokens[hash])
	return nil
}

func (c *Cluster) deleteTokens(match func(hash string, t token) bool) (found bool) {
	var hashes []string
	for hash, t := range c.tokens {
		if match(hash, t) {
			hashes = append(hashes, hash)
		}
	}
	slices.Sort(hashes)
	for _, hash := range hashes {
		delete(c.tokens, hash)
		c.write("token/"+hash, nil)
	}
	return len(hashes) > 0
}

func tokenID(hash string) string { return hash[:12] }

// Tokens lists the stored tokens by ID.
func (c *Cluster) Tokens() []clusterapi.Token {
	return list(c.tokens, func(hash string) (clusterapi.Token, error) {
		t := c.tokens[hash]
		return clusterapi.Token{ID: tokenID(hash), Role: t.Role, Expires: t.Expires, CreatedBy: t.CreatedBy, UsedBy: t.UsedBy.Name}, nil
	})
}

// Token returns the token with an ID.
func (c *Cluster) Token(id string) (clusterapi.Token, error) {
	for _, t := range c.Tokens() {
		if t.ID == id {
			return t, nil
		}
	}
	return clusterapi.Token{}, notFound("token", id)
}

// DeleteToken revokes the token with an ID. It does not affect an identity that has used it.
func (c *Cluster) DeleteToken(id string) (changed bool, err error) {
	if !c.deleteTokens(func(hash string, _ token) bool { return tokenID(hash) == id }) {
		return false, notFound("token", id)
	}
	return true, nil
}

// Join redeems a token. It returns the role, and for a node its subnet.
func (c *Cluster) Join(r clusterapi.JoinRequest, now time.Time) (role string, subnet netip.Prefix, err error) {
	hash := pki.Fingerprint([]byte(r.Secret))
	t := c.tokens[hash]
	id := clusterapi.Identity{Name: r.Name, Role: t.Role, Key: pki.Fingerprint(r.PublicKey)}
	old, exists := c.identities[r.Name]
	n, isNode := c.nodes[r.Name], t.Role == clusterapi.RoleNode
	switch {
	case !now.Before(t.Expires), t.UsedBy.Name != "" && (t.UsedBy != id || exists && old.Key != id.Key):
		err = Errorf(http.StatusUnauthorized, "the token is invalid, expired or used: create one with keel cluster token")
	case apijail.CheckName(r.Name) != nil:
		err = Errorf(http.StatusBadRequest, "name %q %v", r.Name, apijail.CheckName(r.Name))
	case len(r.PublicKey) != ed25519.PublicKeySize:
		err = Errorf(http.StatusBadRequest, "the key is not an Ed25519 public key")
	case isNode != r.Address.Addr().Is4():
		err = Errorf(http.StatusBadRequest, "the token has the role %s: hosts join with a node token and an IPv4 address, users with another role", t.Role)
	case old.Revoked && old.Key == id.Key:
		err = Errorf(http.StatusUnauthorized, "the key of %s is revoked: delete its credentials file and join again", r.Name)
	case exists && old != id && (n != nil || !old.Revoked):
		err = conflict("the name %s belongs to another %s: choose another name, or remove the node or revoke the user first", r.Name, old.Role)
	case isNode && n == nil:
		n, err = c.newNode(r)
	}
	if err != nil {
		return "", subnet, err
	}
	t.UsedBy = id
	c.tokens[hash] = t
	c.write("token/"+hash, t)
	c.SetIdentity(id)
	if isNode {
		subnet = n.Subnet
		c.write("node/"+n.Name, n)
	}
	return t.Role, subnet, nil
}

// SetIdentity stores an identity.
func (c *Cluster) SetIdentity(id clusterapi.Identity) {
	c.membersMu.Lock()
	c.identities[id.Name] = id
	c.membersMu.Unlock()
	c.write("identity/"+id.Name, id)
}

// Authenticate rejects a certificate whose identity is unknown, replaced or revoked.
func (c *Cluster) Authenticate(p pki.Peer) error {
	c.membersMu.RLock()
	defer c.membersMu.RUnlock()
	if c.identities[p.Name] != (clusterapi.Identity{Name: p.Name, Role: p.Role, Key: pki.Fingerprint(p.Key)}) {
		return Errorf(http.StatusUnauthorized, "the client certificate is missing, expired or revoked: join with a new token")
	}
	return nil
}

// Revoke invalidates all certificates of an identity, and the tokens that it created.
func (c *Cluster) Revoke(name string) (changed bool, err error) {
	id, err := c.Identity(name)
	if err != nil || id.Revoked {
		return false, err
	}
	c.deleteTokens(func(_ string, t token) bool { return t.CreatedBy == name })
	id.Revoked = true
	c.SetIdentity(id)
	return true, nil
}
