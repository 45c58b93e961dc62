package document

import (
	"bytes"
	"errors"
	"slices"
	"sync"
)

// minPiece is the smallest amount of text, in bytes, that is worth parsing in its own goroutine.
const minPiece = 16 << 10

// A piece is a part of a text that consists of one or more whole documents.
type piece struct {
	text        []byte
	linesBefore int
}

// cut splits a text at "---" lines. Every piece but the last is longer than the given size. YAML does not allow such a
// line inside a scalar, so cut can find the lines without parsing.
func cut(text []byte, size int) (pieces []piece) {
	lines := 0

	for len(text) > size {
		marker := bytes.Index(text[size:], []byte("\n---\n"))
		if marker < 0 {
			break
		}

		end := size + marker + 1
		pieces = append(pieces, piece{text: text[:end], linesBefore: lines})

		lines += bytes.Count(text[:end], []byte("\n"))
		text = text[end:]
	}

	return append(pieces, piece{text: text, linesBefore: lines})
}

// parseInPieces splits a text into pieces of about size bytes, and parses them concurrently.
func parseInPieces(text []byte, size int) ([]*Value, error) {
	whole := piece{text: text}

	pieces := cut(text, size)
	if len(pieces) == 1 {
		return whole.parse()
	}

	docs := make([][]*Value, len(pieces))
	errs := make([]error, len(pieces))

	var parsers sync.WaitGroup
	for i, p := range pieces {
		parsers.Go(func() { docs[i], errs[i] = p.parse() })
	}

	parsers.Wait()

	// Parse the whole text again to get the right error. The line number in a piece's error is relative to that piece,
	// and the split itself may have caused the error, for example by separating a directive from its document.
	if errors.Join(errs...) != nil {
		return whole.parse()
	}

	return slices.Concat(docs...), nil
}
