package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// plainJSON rewrites the JSON documents in text so that the YAML parser reads them correctly. It replaces the escape \/
// and surrogate pairs by the characters that they stand for, and escapes the characters for which needsEscape is true.
// Line numbers do not change, and documents that are not JSON are returned unchanged.
func plainJSON(text []byte) []byte {
	mayHaveJSON := bytes.IndexByte(text, '{') >= 0 || bytes.IndexByte(text, '[') >= 0
	if !mayHaveJSON {
		return text
	}

	if !bytes.Contains(text, []byte("\n---")) {
		return plainDocument(text)
	}

	plain := make([]byte, 0, len(text))
	// This never splits a JSON document, because JSON strings cannot contain line breaks.
	for part := range bytes.SplitAfterSeq(text, []byte("\n---")) {
		plain = append(plain, plainDocument(part)...)
	}

	return plain
}

// plainDocument rewrites the escape sequences in one JSON document so that the YAML parser reads
// them correctly. It keeps any "---" markers around the document, and returns part unchanged if it
// is not JSON.
func plainDocument(part []byte) []byte {
	body := bytes.TrimPrefix(part, []byte("---"))
	body = bytes.TrimSuffix(body, []byte("\n---"))
	body = bytes.TrimRight(body, " \t\r\n")
	body = bytes.TrimSuffix(body, []byte("\n..."))

	start := bytes.TrimLeft(body, " \t\r\n")
	isCollection := bytes.HasPrefix(start, []byte("{")) || bytes.HasPrefix(start, []byte("["))
	if !isCollection || !json.Valid(start) {
		return part
	}

	at := bytes.Index(part, start)
	return slices.Concat(part[:at], escapeJSON(start), part[at+len(start):])
}

// escapeJSON rewrites valid JSON so that the YAML parser reads the same strings. It decodes \/ and
// surrogate pairs, and escapes the characters that YAML does not accept literally.
func escapeJSON(text []byte) []byte {
	plain := make([]byte, 0, len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if needsEscape(r) {
			plain = fmt.Appendf(plain, `\u%04x`, r)
			text = text[size:]
			continue
		}

		if r != '\\' {
			plain = append(plain, text[:size]...)
			text = text[size:]
			continue
		}

		high := escaped(text)
		low := escaped(text[min(6, len(text)):])
		if pair := utf16.DecodeRune(high, low); pair != utf8.RuneError {
			plain = utf8.AppendRune(plain, pair)
			text = text[12:]
			continue
		}

		if text[1] != '/' { // in valid JSON a backslash is never the last character
			plain = append(plain, '\\')
		}

		plain = append(plain, text[1])
		text = text[2:]
	}

	return plain
}

// needsEscape reports whether r may appear literally in a JSON string, but must be escaped in a YAML string. YAML
// either rejects such a character or reads it as a line break.
func needsEscape(r rune) bool {
	switch r {
	case '\u2028', '\u2029', '\ufeff', '\ufffe', '\uffff':
		return true
	}

	return 0x7f <= r && r <= 0x9f
}

// escaped returns the value of the \uXXXX escape at the start of text, or 0 if there is no such escape.
func escaped(text []byte) rune {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0
	}

	code, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	if err != nil {
		return 0
	}

	return rune(code)
}
