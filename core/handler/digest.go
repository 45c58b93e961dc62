package handler

import (
	"crypto/sha256"
	"encoding/binary"
)

// Digest returns the SHA-256 of a list of texts, such as parameters. The boundaries between the texts matter: ["ab"]
// and ["a", "b"] have different digests.
func Digest(texts ...string) []byte {
	encoded := make([]byte, 0, 1024) // on the stack

	for _, text := range texts {
		encoded = binary.AppendUvarint(encoded, uint64(len(text)))
		encoded = append(encoded, text...)
	}

	sum := sha256.Sum256(encoded)

	return sum[:]
}
