package acme

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/statefile"
)

// A Pair is a certificate chain with its private key. It must not be modified.
type Pair struct {
	PEM  []byte
	Leaf *x509.Certificate
}

// ParsePair parses PEM data. It fails unless the data contains both a certificate and the matching private key.
func ParsePair(data []byte) (*Pair, error) {
	parsed, err := tls.X509KeyPair(data, data)
	if err != nil {
		return nil, err
	}

	return &Pair{data, parsed.Leaf}, nil
}

// state is what must survive a restart for one certificate: the retry delays, the CA's renewal
// advice and the TXT records to clean up. It is stored in NAME.json, where NAME is the
// certificate's name.
type state struct {
	// Inputs is a digest of the request and the settings. Backoff is reset when Inputs changes. LastError is the error
	// of the last order.
	Inputs    string             `json:"inputs"`
	Backoff   drift.BackoffState `json:"backoff"`
	LastError string             `json:"lastError"`

	// RetryAfter is the time before which the CA does not want another order. It is reset when Order, the digest of the
	// CA and the hosts, changes.
	Order      string    `json:"order"`
	RetryAfter time.Time `json:"retryAfter"`

	// Renewal is the CA's advice for the certificate whose serial number is Serial. NextRefresh is when to ask for new
	// advice.
	Serial      string    `json:"serial"`
	Renewal     renewal   `json:"renewal"`
	NextRefresh time.Time `json:"nextRefresh"`

	// Records lists the TXT records that may exist. A record is saved here before it is added to DNS, and is dropped
	// only after it has been removed, so a crash cannot leave an unknown record behind.
	Records []dns01.Record `json:"records"`
}

// A renewal is the window in which the CA suggests renewing a certificate. It is zero if the CA has given no advice.
type renewal struct {
	Start    time.Time `json:"start"`
	End      time.Time `json:"end"`
	Selected time.Time `json:"selected"` // a random time in the window, chosen once for each window
}

func (r renewal) advised() bool { return !r.Start.IsZero() }

const maxFile = 1 << 20

func stateFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: maxFile}
}

func digest(values ...any) string {
	return pki.Fingerprint(fmt.Appendf(nil, "%q", values))[:32]
}

func (m *Manager) write(ctx context.Context, name string, data []byte) error {
	// Ignore cancellation, so that a shutdown cannot lose a certificate that has just been issued.
	_, err := m.Files.Put(context.WithoutCancel(ctx), name, bytes.NewReader(data), host.Attr{Private: true})
	return err
}

// load reads the certificate from NAME.pem and its state from NAME.json. It treats a damaged file as missing, so the
// file is replaced later. It returns an error if a file cannot be read or has a newer format. That error stops all work
// on the certificate, but a certificate that was already loaded is still served.
func (c *certificate) load() error {
	data, err := c.Files.Read(c.name+".pem", maxFile)
	if err != nil && !host.IsMissing(err) {
		return err
	}

	if c.pair == nil || !bytes.Equal(c.pair.PEM, data) {
		c.pair, _ = ParsePair(data)
	}

	var saved state
	err = stateFormat().Load(c.Files, c.name+".json", &saved)
	switch {
	case err == nil:
		c.state = saved
	case statefile.IsMissing(err), statefile.IsCorrupt(err):
		c.state = state{}
	default:
		return err
	}

	return nil
}

// save writes NAME.json. It ignores the cancellation of ctx, because a shutdown would otherwise lose the list of TXT
// records and the back-off.
func (c *certificate) save(ctx context.Context) error {
	return stateFormat().Save(context.WithoutCancel(ctx), c.Files, c.name+".json", c.state, host.Attr{})
}

// header returns the comment line with which the certificate's PEM file must begin. It names the CA
// and Request.KeyVersion, so that after a change to either, the stored file no longer matches and a
// new certificate is ordered.
func (c *certificate) header() []byte {
	line := "# Issued by " + c.Directory
	if c.KeyVersion != 0 {
		line += fmt.Sprint(" for key version ", c.KeyVersion)
	}

	return []byte(line + "\n")
}

func newKey() (key crypto.Signer, encoded []byte, err error) {
	key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}

	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// accountKey returns the key for an email address at this CA, and creates it if there is none.
func (m *Manager) accountKey(ctx context.Context, email string) (crypto.Signer, error) {
	name := "account-" + digest(m.Directory, email) + ".key"
	data, err := m.Files.Read(name, maxFile)
	if host.IsMissing(err) {
		_, data, err = newKey()
		if err == nil {
			err = m.write(ctx, name, data)
		}
	}

	if err != nil {
		return nil, err
	}

	if block, _ := pem.Decode(data); block != nil {
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
			if signer, ok := key.(crypto.Signer); ok {
				return signer, nil
			}
		}
	}

	return nil, fmt.Errorf("%s is damaged: restore the file, or remove it to create a new account", name)
}
