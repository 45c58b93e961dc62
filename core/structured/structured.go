// Package structured reads and edits single keys of TOML, YAML and JSON files. An edit leaves all comments and other
// keys as they are, byte for byte.
//
// A [Format] parses a text into a [Table], and sets or removes the value at a [Key]. The file and shell handlers use
// this package, and so does change/revert when it undoes their edits.
package structured

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// A Format is the syntax of a file: TOML, YAML or JSON.
type Format string

// The formats.
const (
	TOML Format = "toml"
	YAML Format = "yaml"
	JSON Format = "json"
)

// FormatOf returns the Format for the extension of a file name, or "" for any other extension than those of TOML, YAML
// and JSON.
func FormatOf(file string) Format {
	switch path.Ext(file) {
	case ".toml":
		return TOML
	case ".yaml", ".yml":
		return YAML
	case ".json":
		return JSON
	default:
		return ""
	}
}

// A syntax reads and changes the text of one format. Format.edit parses the result of every edit and rejects a wrong
// one, so an implementation does not need to handle every unusual layout.
type syntax interface {
	parse(text []byte) (Table, error)
	// set adds or replaces a key. Every parent of the key is a table, or missing.
	set(text []byte, key Key, value any) ([]byte, error)
	// remove deletes a key that exists, and may delete the parents that become empty.
	remove(text []byte, key Key) ([]byte, error)
	// span returns the offsets at which the value of a key begins and ends. ok is false if the key is missing or is in
	// an inline table.
	span(text []byte, key Key) (start, end int, ok bool)
}

func (f Format) syntax() syntax {
	switch f {
	case TOML:
		return tomlSyntax{}
	case YAML:
		return yamlSyntax{}
	default:
		return jsonSyntax{}
	}
}

// errSyntax replaces the error message of a parser, because that message may quote the content of a private file.
var errSyntax = errors.New("invalid syntax")

// Parse returns the content of a text, whose top level must be a table. An empty text is an empty table. An error never
// quotes the text.
func (f Format) Parse(text []byte) (Table, error) {
	if len(bytes.TrimSpace(text)) == 0 {
		return Table{}, nil
	}

	if f != JSON && countItems(text) > maxItems {
		return nil, fmt.Errorf("the content has more than %d lines and items: manage the whole file", maxItems)
	}

	table, err := f.syntax().parse(text)
	if err != nil {
		return nil, fmt.Errorf("the content is not valid %s: %w", strings.ToUpper(string(f)), err)
	}

	return table, nil
}

// maxItems limits the size of YAML and TOML texts, because their parsers take quadratic time to find duplicate keys.
const maxItems = 20_000

// countItems returns an upper bound for the number of values in a text.
func countItems(text []byte) (n int) {
	for _, separator := range []string{"\n", "\r", "\u0085", "\u2028", "\u2029", ",", ".", "[", "{"} {
		n += bytes.Count(text, []byte(separator))
	}

	return n
}

// Set sets a key in a text, and returns the new text. The value must come from ParseValue. Set adds missing parent
// tables.
func (f Format) Set(text []byte, key Key, value any) ([]byte, error) {
	table, err := f.Parse(text)
	if err != nil {
		return nil, err
	}

	old, exists, err := table.editable(key)

	isSet := exists && Literal(f.Comparable(text, key, old)) == Literal(Comparable(value))
	if err != nil || isSet {
		return text, err
	}

	table.set(key, value)

	return f.edit(text, key, table, func(text []byte) ([]byte, error) { return f.syntax().set(text, key, value) })
}

// Remove removes a key from a text, and returns the new text. Parent tables that become empty are removed too.
func (f Format) Remove(text []byte, key Key) ([]byte, error) {
	table, err := f.Parse(text)
	if err != nil {
		return nil, err
	}

	if _, exists := table.Get(key); !exists {
		return text, nil
	}

	if _, _, err := table.editable(key); err != nil {
		return nil, err
	}

	table.remove(key)

	return f.edit(text, key, table, func(text []byte) ([]byte, error) { return f.syntax().remove(text, key) })
}

// errLayout reports that a key is written in a way that Keel cannot edit safely.
var errLayout = errors.New("the file's layout does not allow editing this key without affecting other keys: " +
	"reformat the file, or manage the whole file")

// edit changes a text with the given function, and keeps the text's line endings. It then parses the result, and
// rejects the edit with errLayout unless the content equals the wanted table.
func (f Format) edit(text []byte, key Key, want Table, change func([]byte) ([]byte, error)) ([]byte, error) {
	// The syntaxes only deal with lines that end in a line feed.
	usesCRLF := bytes.Contains(text, []byte("\r\n")) && bytes.Count(text, []byte("\r\n")) == bytes.Count(text, []byte("\n"))
	unterminated := len(text) > 0 && !bytes.HasSuffix(text, []byte("\n"))

	if usesCRLF {
		text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	}
	if unterminated {
		text = append(slices.Clip(text), '\n')
	}

	edited, err := change(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}

	if unterminated {
		edited = bytes.TrimSuffix(edited, []byte("\n"))
	}
	if usesCRLF {
		edited = bytes.ReplaceAll(edited, []byte("\n"), []byte("\r\n"))
	}

	got, err := f.Parse(edited)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, errLayout)
	}

	got.dropEmptyParents(key)
	want.dropEmptyParents(key)

	if Literal(got) != Literal(want) {
		return nil, fmt.Errorf("%s: %w", key, errLayout)
	}

	return edited, nil
}

// splice returns a copy of the text in which a string replaces the bytes between two offsets.
func splice(text []byte, start, end int, with string) []byte {
	return slices.Concat(text[:start], []byte(with), text[end:])
}

// lineStart returns the start of the line that contains offset.
func lineStart(text []byte, offset int) int { return bytes.LastIndexByte(text[:offset], '\n') + 1 }

// lineEnd returns the offset just past the line that contains offset, including its line feed.
func lineEnd(text []byte, offset int) int {
	if i := bytes.IndexByte(text[offset:], '\n'); i >= 0 {
		return offset + i + 1
	}

	return len(text)
}

// indentation returns the leading white space of the line that contains offset.
func indentation(text []byte, offset int) string {
	line := text[lineStart(text, offset):]
	return string(line[:len(line)-len(bytes.TrimLeft(line, " \t"))])
}
