package document

import (
	"bytes"
	"errors"
	"slices"
	"sync"
)

// minPiece is the size from which a text is worth a goroutine, in bytes.
const minPiece = 16 << 10

// A piece is one or more whole documents of a text.
type piece struct {
	text        []byte
	linesBefore int
}

// cut divides a text into pieces that are longer than size, except for the last one. YAML allows the line "---"
// in no scalar, so finding it takes no parser.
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

// parseInPieces parses the pieces of a text concurrently.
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

	// The error of a piece has the wrong line, and may come from the cut, as after a directive.
	if errors.Join(errs...) != nil {
		return whole.parse()
	}

	return slices.Concat(docs...), nil
}
