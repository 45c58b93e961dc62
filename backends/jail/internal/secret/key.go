package secret

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"strings"

	"golang.org/x/crypto/nacl/secretbox"
)

const (
	keySize   = 32
	nonceSize = 24
)

// A Key encrypts Secrets with NaCl's secretbox. With a nil Key, encrypting and decrypting fail with ErrNoKey.
type Key struct {
	box    [keySize]byte
	digest []byte
	text   string
}

// Text returns the content of the key's file, or "" for a nil Key.
func (k *Key) Text() string {
	if k == nil {
		return ""
	}

	return k.text
}

// The errors that [Key.Seal] and [Key.Open] return.
var (
	ErrNoKey    = errors.New("the control plane has no key for Secrets")
	ErrWrongKey = errors.New("the data was encrypted with another key")
)

// NewKeyText returns the content of a new key file.
func NewKeyText() string {
	random := make([]byte, keySize)
	_, _ = rand.Read(random) // it never fails

	return base64.StdEncoding.EncodeToString(random) + "\n"
}

// ParseKey parses the content of a key file, which is 32 bytes in base64.
func ParseKey(text string) (*Key, error) {
	random, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err != nil || len(random) != keySize {
		return nil, errors.New("must be 32 random bytes in base64, as from openssl rand -base64 32")
	}

	derived, err := hkdf.Key(sha256.New, random, nil, "keel secrets", 2*keySize)
	if err != nil {
		return nil, err
	}

	return &Key{box: [keySize]byte(derived[:keySize]), digest: derived[keySize:], text: text}, nil
}

// Sealed is an encrypted value.
type Sealed struct {
	// Digest is the same for equal values that were sealed with the same Key, so values can be compared without
	// decrypting them. It is an HMAC, so nobody without the Key can use it to confirm a guessed value.
	Digest string `json:"digest"`
	Box    []byte `json:"box"` // the nonce, and then the ciphertext
}

// Seal encrypts the JSON form of a value.
func (k *Key) Seal(value any) (Sealed, error) {
	if k == nil {
		return Sealed{}, ErrNoKey
	}

	plain, err := json.Marshal(value)
	if err != nil {
		return Sealed{}, err
	}

	var nonce [nonceSize]byte
	_, _ = rand.Read(nonce[:]) // it never fails

	mac := hmac.New(sha256.New, k.digest)
	_, _ = mac.Write(plain) // a hash never fails

	return Sealed{Digest: hex.EncodeToString(mac.Sum(nil)), Box: secretbox.Seal(nonce[:], plain, &nonce, &k.box)}, nil
}

// Open decrypts a sealed value, and decodes its JSON into the second argument. For the zero Sealed it does nothing,
// even with a nil Key.
func (k *Key) Open(sealed Sealed, into any) error {
	switch {
	case sealed.Digest == "":
		return nil
	case k == nil:
		return ErrNoKey
	case len(sealed.Box) < nonceSize:
		return ErrWrongKey
	}

	plain, authentic := secretbox.Open(nil, sealed.Box[nonceSize:], (*[nonceSize]byte)(sealed.Box), &k.box)
	if !authentic {
		return ErrWrongKey
	}

	return json.Unmarshal(plain, into)
}
