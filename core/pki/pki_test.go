package pki_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tlspu/keel/core/pki"
)

func newCA(t *testing.T) pki.Credentials {
	t.Helper()

	ca, err := pki.NewCA(time.Now())
	if err != nil {
		t.Fatal(err)
	}

	return ca
}

func issue(t *testing.T, ca pki.Credentials, role, name string, age time.Duration) pki.Credentials {
	t.Helper()

	issued, err := ca.Issue(role, name, time.Now().Add(-age))
	if err != nil {
		t.Fatal(err)
	}

	return issued
}

func serverOf(c pki.Credentials) *tls.Config {
	return pki.ServerTLS(func() pki.Credentials { return c })
}

// accept serves the one connection that dial makes. It returns the server's view, and the errors of both.
func accept(t *testing.T, server *tls.Config, dial func(address string) error) (*tls.ConnectionState, error) {
	t.Helper()

	listener, err := tls.Listen("tcp", "127.0.0.1:0", server)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()

	dialled := make(chan error, 1)
	go func() { dialled <- dial(listener.Addr().String()) }()

	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}

	conn := accepted.(*tls.Conn)
	err = conn.HandshakeContext(t.Context())
	_ = conn.Close()

	return new(conn.ConnectionState()), errors.Join(err, <-dialled)
}

func handshake(t *testing.T, server, client *tls.Config) (*tls.ConnectionState, error) {
	t.Helper()

	return accept(t, server, func(address string) error {
		conn, err := tls.Dial("tcp", address, client)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()

		_, err = io.ReadAll(conn)

		return err
	})
}

func TestTLS_identifiesBothSides(t *testing.T) {
	const expired = pki.Lifetime + time.Hour

	ca := newCA(t)
	server := issue(t, ca, "node", "a", 0)
	client := issue(t, ca, "operator", "ann", 0)

	foreign := issue(t, newCA(t), "operator", "ann", 0)
	foreign.CAs = ca.CAs

	ann := pki.Peer{Role: "operator", Name: "ann", Key: client.PublicKey()}

	trustsTwo := client
	trustsTwo.CAs = [][]byte{newCA(t).Issuer(), ca.Issuer()}

	tests := []struct {
		name    string
		server  pki.Credentials
		client  pki.Credentials
		want    pki.Peer
		wantErr bool
	}{
		{name: "members", server: server, client: client, want: ann},
		{name: "a client with two CAs", server: server, client: trustsTwo, want: ann},
		{name: "a client without a certificate", server: server, client: pki.Credentials{CAs: ca.CAs}},
		{name: "a client of another CA", server: server, client: foreign, wantErr: true},
		{name: "an expired client", server: server, client: issue(t, ca, "operator", "ann", expired), wantErr: true},
		{name: "a client with a damaged CA", server: server, client: pki.Credentials{CAs: [][]byte{[]byte("x")}}, wantErr: true},
		{name: "a server of another CA", server: issue(t, newCA(t), "node", "a", 0), client: pki.Credentials{CAs: ca.CAs}, wantErr: true},
		{name: "a server with another name", server: issue(t, ca, "node", "b", 0), client: client, wantErr: true},
		{name: "a server with another role", server: issue(t, ca, "operator", "a", 0), client: client, wantErr: true},
		{name: "an expired server", server: issue(t, ca, "node", "a", expired), client: client, wantErr: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			state, err := handshake(t, serverOf(tt.server), tt.client.ClientTLS("node", "a"))
			if (err != nil) != tt.wantErr {
				t.Errorf("got error %v, want one: %t", err, tt.wantErr)
			}

			if diff := cmp.Diff(tt.want, pki.PeerOf(state, time.Now()), cmpopts.IgnoreFields(pki.Peer{}, "Expires")); diff != "" {
				t.Errorf("peer (-want +got):\n%s", diff)
			}

			if peer := pki.PeerOf(state, time.Now().Add(expired)); peer.Role != "" {
				t.Errorf("an open connection outlives its certificate: %v", peer)
			}
		})
	}
}

func TestServerTLS_followsARenewal(t *testing.T) {
	ca := newCA(t)
	client := pki.Credentials{CAs: ca.CAs}.ClientTLS("node", "a")

	current := issue(t, ca, "node", "a", 2*pki.Lifetime)
	server := pki.ServerTLS(func() pki.Credentials { return current })

	if _, err := handshake(t, server, client); err == nil {
		t.Fatal("the expired certificate was accepted")
	}

	current = issue(t, ca, "node", "a", 0)

	if _, err := handshake(t, server, client); err != nil {
		t.Error(err)
	}
}

func TestSign_makesNoAuthority(t *testing.T) {
	cert, err := x509.ParseCertificate(issue(t, newCA(t), "node", "a", 0).Certificate)
	if err != nil {
		t.Fatal(err)
	}

	if cert.IsCA || cert.KeyUsage&x509.KeyUsageCertSign != 0 {
		t.Error("a node may sign certificates")
	}
}

func TestPeerOf_needsOneVerifiedRole(t *testing.T) {
	cert, err := x509.ParseCertificate(issue(t, newCA(t), "node", "a", 0).Certificate)
	if err != nil {
		t.Fatal(err)
	}

	twoRoles := *cert
	twoRoles.Subject.Organization = []string{"operator", "node"}

	for name, state := range map[string]*tls.ConnectionState{
		"no TLS":     nil,
		"unverified": {PeerCertificates: []*x509.Certificate{cert}},
		"two roles":  {VerifiedChains: [][]*x509.Certificate{{&twoRoles}}},
	} {
		if peer := pki.PeerOf(state, time.Now()); peer.Role != "" {
			t.Errorf("%s: got %v", name, peer)
		}
	}
}

func TestFetchCA_checksTheFingerprint(t *testing.T) {
	ca := newCA(t)
	server := serverOf(issue(t, ca, "node", "a", 0))

	for fingerprint, want := range map[string][]byte{
		pki.Fingerprint(ca.Issuer()):       ca.Issuer(),
		pki.Fingerprint(ca.Issuer())[:8]:   nil,
		pki.Fingerprint(newCA(t).Issuer()): nil,
		"":                                 nil,
	} {
		var got []byte

		_, err := accept(t, server, func(address string) (err error) {
			got, err = pki.FetchCA(t.Context(), address, fingerprint)
			return err
		})

		if !bytes.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%q: got %d bytes and %v, want %d bytes", fingerprint, len(got), err, len(want))
		}
	}
}

func TestCredentials_Due(t *testing.T) {
	const day = 24 * time.Hour

	ca := newCA(t)
	for age, want := range map[time.Duration]bool{-2 * day: true, -time.Hour: false, 29 * day: false, 31 * day: true} {
		if got := issue(t, ca, "node", "a", age).Due(time.Now()); got != want {
			t.Errorf("at the age %s: got %t", age, got)
		}
	}

	if !(pki.Credentials{}).Due(time.Now()) {
		t.Error("a missing certificate is not due")
	}
}

func TestTLS_refusesOldVersionsAndResumesNoSession(t *testing.T) {
	member := issue(t, newCA(t), "node", "a", 0)
	server := serverOf(member)
	client := member.ClientTLS("node", "a")
	client.ClientSessionCache = tls.NewLRUClientSessionCache(1)

	for range 2 {
		if state, err := handshake(t, server, client); err != nil || state.DidResume {
			t.Errorf("resumed: %t, %v", state.DidResume, err)
		}
	}

	if client.MinVersion != tls.VersionTLS13 {
		t.Errorf("the client accepts version %x", client.MinVersion)
	}

	client.MinVersion = tls.VersionTLS12
	client.MaxVersion = tls.VersionTLS12

	if _, err := handshake(t, server, client); err == nil {
		t.Error("the server accepts TLS 1.2")
	}
}

func TestCA_sharesNoPower(t *testing.T) {
	ca := newCA(t)

	if cert, err := x509.ParseCertificate(ca.Issuer()); err != nil || !cert.MaxPathLenZero {
		t.Errorf("it allows intermediate authorities (%v)", err)
	}

	if issue(t, ca, "node", "a", 0).Key.Equal(ca.Key) {
		t.Error("a member has its key")
	}
}

func TestClientTLS_neverTrustsTheSystemsRoots(t *testing.T) {
	if !(pki.Credentials{CAs: [][]byte{[]byte("damaged")}}).ClientTLS("node", "a").RootCAs.Equal(x509.NewCertPool()) {
		t.Error("the pool is not empty")
	}
}

func TestFingerprint_isAWholeSHA256(t *testing.T) {
	if got := pki.Fingerprint([]byte("abc")); got != "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad" {
		t.Errorf("got %s", got)
	}
}
