package identity

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

var now = time.Unix(1_800_000_000, 0)

func newRegistry(records *state.Records) *Registry {
	return NewRegistry(must.Get(state.BeginTerm("term", state.Ranges{}, records)), records)
}

// nextTerm returns the registry of a leader that only has what r has stored.
func nextTerm(r *Registry) *Registry {
	stored := map[string][]byte{}

	for _, write := range r.journal.TakeWrites() {
		stored[write.Key] = write.Value
		if write.Value == nil {
			delete(stored, write.Key)
		}
	}

	return newRegistry(must.Get(state.Decode(stored)))
}

func keyOf(name string) []byte { return fmt.Appendf(nil, "%32s", name) }

func identityOf(role, name string) clusterapi.Identity {
	return clusterapi.Identity{Name: name, Role: role, Key: pki.Fingerprint(keyOf(name))}
}

// populated has the operators alice and mallory, and the nodes a and stolen. Mallory and stolen are revoked.
func populated() *Registry {
	r := newRegistry(new(state.Records))

	for name, role := range map[string]string{"alice": "operator", "mallory": "operator", "a": "node", "stolen": "node"} {
		r.Set(identityOf(role, name))
	}

	must.Get(r.Revoke("mallory"))
	must.Get(r.Revoke("stolen"))

	return r
}

func addToken(r *Registry, secret, creator, role, node string) {
	must.Do(r.AddToken(secret, creator, clusterapi.TokenRequest{Role: role, Node: node, TTL: time.Hour}, now))
}

func joinRequest(secret, role, name, key string) clusterapi.JoinRequest {
	request := clusterapi.JoinRequest{Secret: secret, Name: name, PublicKey: keyOf(key)}
	if role == "node" {
		request.Address = netip.MustParseAddrPort("192.0.2.1:7621")
	}

	return request
}

func TestAuthenticate(t *testing.T) {
	r := nextTerm(populated())
	must.Do(r.Authenticate(pki.Peer{Name: "alice", Role: "operator", Key: keyOf("alice")}))

	for what, peer := range map[string]pki.Peer{
		"no certificate": {},
		"unknown":        {Name: "bob", Role: "operator", Key: keyOf("bob")},
		"another key":    {Name: "alice", Role: "operator", Key: keyOf("bob")},
		"another role":   {Name: "a", Role: "operator", Key: keyOf("a")},
		"revoked":        {Name: "mallory", Role: "operator", Key: keyOf("mallory")},
	} {
		expect(t, what, jailapi.ReasonOf(r.Authenticate(peer)), jailapi.Unauthenticated)
	}
}

func TestAuthenticate_tellsOnlyARemovedNodeToStop(t *testing.T) {
	r := populated()
	must.Do(r.Remove("a"))

	replacement := identityOf("node", "replacement")
	replacement.Name = "a"
	r.Set(replacement)

	r = nextTerm(r)

	for key, want := range map[string]jailapi.Reason{"a": jailapi.Gone, "replacement": 0, "unknown": jailapi.Unauthenticated} {
		expect(t, key, jailapi.ReasonOf(r.Authenticate(pki.Peer{Name: "a", Role: "node", Key: keyOf(key)})), want)
	}

	revoked := r.Authenticate(pki.Peer{Name: "stolen", Role: "node", Key: keyOf("stolen")})
	expect(t, "revoked", jailapi.ReasonOf(revoked), jailapi.Unauthenticated)
}

func TestCheckJoin(t *testing.T) {
	r := populated()

	for _, role := range []string{"operator", "viewer", "node"} {
		addToken(r, role, "alice", role, "")
	}

	for _, name := range []string{"a", "stolen", "alice"} {
		addToken(r, "for-"+name, "alice", "node", name)
	}

	for _, name := range []string{"bob", "carol"} {
		addToken(r, "used-by-"+name, "alice", "viewer", "")
		r.Redeem("used-by-"+name, identityOf("viewer", name), now)
	}

	r.Set(clusterapi.Identity{Name: "carol", Role: "viewer", Key: "another", Revoked: true})
	r = nextTerm(r)

	tests := map[string]struct {
		secret, role, name, key string
		nodeExists              bool
		want                    jailapi.Reason
	}{
		"a new user":               {"viewer", "viewer", "new", "new", false, 0},
		"a new node":               {"node", "node", "new", "new", false, 0},
		"an unknown token":         {"guess", "viewer", "new", "new", false, jailapi.Unauthenticated},
		"a repeated request":       {"used-by-bob", "viewer", "bob", "bob", false, 0},
		"a used token":             {"used-by-bob", "viewer", "new", "bob", false, jailapi.Unauthenticated},
		"a replaced key":           {"used-by-carol", "viewer", "carol", "carol", false, jailapi.Unauthenticated},
		"an invalid name":          {"viewer", "viewer", "../ca", "new", false, jailapi.Invalid},
		"an invalid key":           {"viewer", "viewer", "new", strings.Repeat("x", 33), false, jailapi.Invalid},
		"a user with a node token": {"node", "viewer", "new", "new", false, jailapi.Invalid},
		"a node with a user token": {"operator", "node", "new", "new", false, jailapi.Invalid},
		"the name of a user":       {"operator", "operator", "alice", "new", false, jailapi.Conflict},
		"another role":             {"operator", "operator", "bob", "bob", false, jailapi.Conflict},
		"the name of a node":       {"node", "node", "a", "new", true, jailapi.Conflict},
		"a new key for a node":     {"for-a", "node", "a", "new", true, 0},
		"another node's token":     {"for-a", "node", "new", "new", false, jailapi.Invalid},
		"a node replaces a user":   {"for-alice", "node", "alice", "new", false, jailapi.Conflict},
		"a revoked user's key":     {"operator", "operator", "mallory", "mallory", false, jailapi.Unauthenticated},
		"a revoked user's name":    {"operator", "operator", "mallory", "new", false, 0},
		"a revoked node's key":     {"for-stolen", "node", "stolen", "stolen", true, jailapi.Unauthenticated},
		"a revoked node's name":    {"node", "node", "stolen", "new", true, jailapi.Conflict},
		"a removed node's name":    {"node", "node", "stolen", "new", false, 0},
	}

	for what, tt := range tests {
		var want clusterapi.Identity
		if tt.want == 0 {
			want = clusterapi.Identity{Name: tt.name, Role: tt.role, Key: pki.Fingerprint(keyOf(tt.key))}
		}

		request := joinRequest(tt.secret, tt.role, tt.name, tt.key)

		got, err := r.CheckJoin(request, tt.nodeExists, now)
		expect(t, what, jailapi.ReasonOf(err), tt.want)
		expect(t, what, got, want)

		_, err = r.CheckJoin(request, tt.nodeExists, now.Add(time.Hour))
		expect(t, what+", too late", jailapi.ReasonOf(err), jailapi.Unauthenticated)
	}
}

func TestAddToken_refuses(t *testing.T) {
	r := populated()

	for _, request := range []clusterapi.TokenRequest{
		{Role: "node"},
		{Role: "node", TTL: MaxTokenTTL + 1},
		{Role: "controlplane", TTL: time.Hour},
		{Role: "operator", TTL: time.Hour, Node: "a"},
	} {
		expect(t, fmt.Sprint(request), jailapi.ReasonOf(r.AddToken("x", "alice", request, now)), jailapi.Invalid)
	}

	err := r.AddToken("x", "mallory", clusterapi.TokenRequest{Role: "node", TTL: MaxTokenTTL}, now)
	expect(t, "a revoked creator", jailapi.ReasonOf(err), jailapi.Unauthenticated)
	expect(t, "tokens", len(r.Tokens()), 0)
}

func TestTokens_areDeletedAtOnceAndForGood(t *testing.T) {
	for what, remove := range map[string]func(*Registry){
		"its creator is revoked": func(r *Registry) { must.Get(r.Revoke("alice")) },
		"its node is revoked":    func(r *Registry) { must.Get(r.Revoke("a")) },
		"by its ID":              func(r *Registry) { must.Get(r.DeleteToken(tokenID(fingerprint("doomed")))) },
	} {
		r := populated()
		addToken(r, "doomed", "alice", "node", "a")
		addToken(r, "other", "bob", "node", "")

		want := []clusterapi.Token{must.Get(r.Token(tokenID(fingerprint("other"))))}
		remove(r)

		expect(t, what, r.Tokens(), want)
		expect(t, what+", in the next term", nextTerm(r).Tokens(), want)
	}
}

func TestRegistry_reportsWhatItCannotRevoke(t *testing.T) {
	_, err := populated().Revoke("typo")
	expect(t, "identity", jailapi.ReasonOf(err), jailapi.NotFound)

	_, err = populated().DeleteToken("typo")
	expect(t, "token", jailapi.ReasonOf(err), jailapi.NotFound)
}

func TestAddToken_prunesExpiredTokensAndStoresNoSecret(t *testing.T) {
	r := populated()
	request := clusterapi.TokenRequest{Role: "node", TTL: 90 * time.Minute}

	for hour := range 3 {
		must.Do(r.AddToken(fmt.Sprint("hunter", hour), "alice", request, now.Add(time.Duration(hour)*time.Hour)))
	}

	expect(t, "tokens", len(r.Tokens()), 2)

	if stored := fmt.Sprintf("%s", r.journal.TakeWrites()); strings.Contains(stored, "hunter") {
		t.Errorf("the store has %s", stored)
	}
}

func TestCheckJoin_bindsAUsedTokenToItsKey(t *testing.T) {
	r := populated()
	addToken(r, "used", "alice", "node", "a")
	r.Redeem("used", identityOf("node", "a"), now)
	r.Set(clusterapi.Identity{Name: "a", Role: "node", Key: pki.Fingerprint(keyOf("later"))})

	for _, key := range []string{"a", "later", "thief"} {
		_, err := r.CheckJoin(joinRequest("used", "node", "a", key), true, now)
		expect(t, key, jailapi.ReasonOf(err), jailapi.Unauthenticated)
	}
}

func TestCheckJoin_takesNothingThatIsStoredForTheSecret(t *testing.T) {
	r := populated()
	addToken(r, "hunter2", "alice", "viewer", "")

	for _, secret := range []string{"", fingerprint("hunter2"), r.Tokens()[0].ID} {
		_, err := r.CheckJoin(joinRequest(secret, "viewer", "new", "new"), false, now)
		expect(t, secret, jailapi.ReasonOf(err), jailapi.Unauthenticated)
	}
}

func TestRevoke_deletesEveryToken(t *testing.T) {
	r := populated()

	for _, role := range []string{"operator", "viewer", "node"} {
		addToken(r, role, "alice", role, "")
	}

	must.Get(r.Revoke("alice"))
	expect(t, "tokens", len(nextTerm(r).Tokens()), 0)
}

func TestAddToken_lastsAWeekAtMost(t *testing.T) {
	for hours, want := range map[time.Duration]jailapi.Reason{-1: jailapi.Invalid, 168: 0, 169: jailapi.Invalid} {
		request := clusterapi.TokenRequest{Role: "node", TTL: hours * time.Hour}
		expect(t, request.TTL.String(), jailapi.ReasonOf(populated().AddToken("x", "alice", request, now)), want)
	}
}

// admit lets a user join with a token from creator. The user's key is named after both.
func admit(r *Registry, creator, name string) {
	identity := identityOf("operator", name)
	identity.Key = pki.Fingerprint(keyOf(creator + name))

	addToken(r, creator+name, creator, "operator", "")
	r.Redeem(creator+name, identity, now)
}

func TestCreatedBy_survivesTricksWithNames(t *testing.T) {
	r := populated()
	admit(r, "alice", "b")
	admit(r, "b", "c")

	// b and c now name each other as their creators.
	must.Get(r.Revoke("b"))
	admit(r, "c", "b")

	// c joins again with its key, and with the token of an operator who has no creator.
	r.Set(identityOf("operator", "admin"))
	addToken(r, "found", "admin", "operator", "")
	r.Redeem("found", must.Get(r.Get("c")).Identity, now)

	admit(r, "alice", "revoked")
	must.Get(r.Revoke("revoked"))

	var names []string
	for _, identity := range nextTerm(r).CreatedBy("alice") {
		names = append(names, identity.Name)
	}

	expect(t, "created by alice", names, []string{"b", "c"})
}

func TestExpiring(t *testing.T) {
	const day = 24 * time.Hour

	// A renewal is the time at which a user presents a certificate, and that certificate's expiry.
	type renewal struct{ at, expires time.Duration }

	tests := map[string]struct {
		renewals []renewal
		at       time.Duration
		want     int
	}{
		"a new user":               {nil, 59 * day, 0},
		"an idle user":             {nil, 61 * day, 1},
		"a user who has left":      {nil, 91 * day, 0},
		"a laptop":                 {[]renewal{{31 * day, 90 * day}, {62 * day, 121 * day}}, 100 * day, 0},
		"two commands at once":     {[]renewal{{70 * day, 90 * day}, {70*day + time.Second, 90 * day}}, 71 * day, 0},
		"a secret in CI":           {[]renewal{{31 * day, 90 * day}, {38 * day, 90 * day}}, 61 * day, 1},
		"a laptop and an old copy": {[]renewal{{31 * day, 90 * day}, {62 * day, 121 * day}, {63 * day, 90 * day}}, 64 * day, 1},
	}

	for what, tt := range tests {
		r := populated()
		admit(r, "alice", "bob")
		admit(r, "alice", "revoked")
		must.Get(r.Revoke("revoked"))

		for _, renewed := range tt.renewals {
			peer := pki.Peer{Role: "operator", Name: "bob", Key: keyOf("alicebob"), Expires: now.Add(renewed.expires)}
			r.NoteRenewal(peer, now.Add(renewed.at))
		}

		expect(t, what, len(nextTerm(r).Expiring(now.Add(tt.at))), tt.want)
	}
}
