package secret_test

import (
	"bytes"
	"encoding/base64"
	"slices"
	"testing"

	"github.com/tlspu/keel/backends/jail/internal/secret"
)

func newKey(t *testing.T) *secret.Key {
	key, err := secret.ParseKey(secret.NewKeyText())
	expectError(t, err, "")

	return key
}

func seal(t *testing.T, key *secret.Key, value string) secret.Sealed {
	sealed, err := key.Seal(value)
	expectError(t, err, "")

	return sealed
}

func TestParseKey_needs32Bytes(t *testing.T) {
	zeros := func(size int) string { return base64.StdEncoding.EncodeToString(make([]byte, size)) }

	for _, text := range []string{"", password, zeros(31), zeros(33), zeros(32) + "!"} {
		_, err := secret.ParseKey(text)
		expectError(t, err, "must be 32 random bytes")
	}
}

func TestSeal_revealsOnlyEquality(t *testing.T) {
	key := newKey(t)
	first := seal(t, key, password)
	second := seal(t, key, password)

	expect(t, "has the plain text", bytes.Contains(first.Box, []byte(password)), false)
	expect(t, "repeats its nonce", bytes.Equal(first.Box, second.Box), false)
	expect(t, "digest of the same value", second.Digest, first.Digest)
	expect(t, "same digest for another value", seal(t, key, "other").Digest == first.Digest, false)
	expect(t, "same digest with another key", seal(t, newKey(t), password).Digest == first.Digest, false)
}

func TestOpen_needsTheKeyAndEveryByte(t *testing.T) {
	key := newKey(t)
	sealed := seal(t, key, password)
	wrong := secret.ErrWrongKey.Error()

	var value string
	expectError(t, newKey(t).Open(sealed, &value), wrong)

	for i := range sealed.Box {
		damaged := slices.Clone(sealed.Box)
		damaged[i] ^= 1

		expectError(t, key.Open(secret.Sealed{Digest: sealed.Digest, Box: damaged}, &value), wrong)
		expectError(t, key.Open(secret.Sealed{Digest: sealed.Digest, Box: sealed.Box[:i]}, &value), wrong)
	}

	expectError(t, key.Open(sealed, &value), "")
	expect(t, "value", value, password)
}

func TestKey_thatIsNilOnlyOpensNothing(t *testing.T) {
	var none *secret.Key

	_, err := none.Seal(password)
	expectError(t, err, "has no key")
	expectError(t, none.Open(seal(t, newKey(t), password), new("")), "has no key")
	expectError(t, none.Open(secret.Sealed{}, new("")), "")
}

func TestParseKey_usesEveryByte(t *testing.T) {
	keyWith := func(random []byte) *secret.Key {
		key, err := secret.ParseKey(base64.StdEncoding.EncodeToString(random))
		expectError(t, err, "")

		return key
	}

	sealed := seal(t, keyWith(make([]byte, 32)), password)

	for i := range 32 {
		random := make([]byte, 32)
		random[i] = 1

		expectError(t, keyWith(random).Open(sealed, new("")), "another key")
	}
}

func TestKeysAndNonces_areRandomInEveryByte(t *testing.T) {
	var setBits [32 + 24]byte

	for range 16 {
		random, err := base64.StdEncoding.DecodeString(secret.NewKeyText())
		expectError(t, err, "")

		for i, b := range slices.Concat(random, seal(t, newKey(t), password).Box[:24]) {
			setBits[i] |= b
		}
	}

	expect(t, "index of a constant byte", bytes.IndexByte(setBits[:], 0), -1)
}
