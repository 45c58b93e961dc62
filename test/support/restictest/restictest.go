// Package restictest creates restic repositories that open quickly. "restic init" protects the key
// so well that every later command spends up to half a second of CPU time on the password.
//
// The format is described under "Keys, Encryption and MAC" in the references of restic.
package restictest

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/crypto/poly1305" //nolint:staticcheck // restic's format has it
	"golang.org/x/crypto/scrypt"

	"github.com/tlspu/keel/test/support/must"
)

type object = map[string]any

// Init creates an empty repository in dir as "restic init" does, but with the cheapest key derivation.
func Init(t testing.TB, dir, password string) {
	t.Helper()

	for _, name := range []string{"data", "index", "keys", "locks", "snapshots"} {
		must.NoError(t, os.MkdirAll(filepath.Join(dir, name), 0o700))
	}

	salt := random(64)
	userKey, err := scrypt.Key([]byte(password), salt, 2, 1, 1, 64)
	must.NoError(t, err)

	master := random(64)
	sealed := Seal(t, userKey, object{"encrypt": master[:32], "mac": object{"k": master[32:48], "r": master[48:]}})

	keyFile, err := json.Marshal(object{"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": salt, "data": sealed})
	must.NoError(t, err)
	must.NoError(t, os.WriteFile(fmt.Sprintf("%s/keys/%x", dir, sha256.Sum256(keyFile)), keyFile, 0o600))

	config := object{"version": 2, "id": fmt.Sprintf("%x", random(32)), "chunker_polynomial": "25b468838dcb75"}
	must.NoError(t, os.WriteFile(dir+"/config", Seal(t, master, config), 0o600))
}

// Seal returns value as encrypted JSON. The key has 64 bytes: restic's "encrypt", "mac.k" and "mac.r".
func Seal(t testing.TB, key []byte, value any) []byte {
	t.Helper()

	text, err := json.Marshal(value)
	must.NoError(t, err)

	forText, err := aes.NewCipher(key[:32])
	must.NoError(t, err)

	forMAC, err := aes.NewCipher(key[32:48])
	must.NoError(t, err)

	nonce := random(aes.BlockSize)
	cipher.NewCTR(forText, nonce).XORKeyStream(text, text)

	var macKey [32]byte
	copy(macKey[:], key[48:])
	forMAC.Encrypt(macKey[16:], nonce)

	var mac [16]byte
	poly1305.Sum(&mac, text, &macKey)

	return slices.Concat(nonce, text, mac[:])
}

func random(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.Read(data) // it never fails

	return data
}
