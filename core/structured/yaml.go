package structured

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/core/lazy/regexp"
)

type yamlSyntax struct{}

// readRoot parses a text with one YAML document, and returns its top-level mapping. It returns nil if the text has only
// comments.
func readRoot(text []byte) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))

	var document yaml.Node

	err := decoder.Decode(&document)
	switch {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, redactYAMLError(err)
	case !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF):
		return nil, errors.New("the content has more than one document")
	}

	root := document.Content[0]
	if root.Tag == "!!null" && root.Value == "" {
		return nil, nil
	}
	if root.Kind != yaml.MappingNode {
		return nil, errors.New("the top level is not a mapping")
	}

	return root, nil
}

func (yamlSyntax) parse(text []byte) (Table, error) {
	root, err := readRoot(text)
	if err != nil || root == nil {
		return Table{}, err
	}

	var content any
	if err := root.Decode(&content); err != nil {
		return nil, redactYAMLError(err)
	}

	table, isTable := normalize(content).(Table)
	if !isTable {
		return nil, errors.New("the top level is not a mapping")
	}

	return table, nil
}

var yamlErrorLine = regexp.MustCompile(`^yaml: (?:unmarshal errors:\s+)?(line \d+): (mapping key ")?`)

// redactYAMLError replaces an error of the parser, which may quote the file, with one that gives only the line number.
// The parser's error has no field for that number, so it is extracted from the message.
func redactYAMLError(err error) error {
	match := yamlErrorLine.FindStringSubmatch(err.Error())

	switch {
	case match == nil:
		return errSyntax
	case match[2] != "":
		return fmt.Errorf("%s: a key is already defined", match[1])
	default:
		return fmt.Errorf("%s: %w", match[1], errSyntax)
	}
}

// A yamlEntry is a key and its value in a block mapping.
type yamlEntry struct {
	key      *yaml.Node
	value    *yaml.Node
	siblings int
}

func isBlockMapping(node *yaml.Node) bool {
	return node != nil && node.Kind == yaml.MappingNode && node.Style&yaml.FlowStyle == 0
}

// entryAt returns the entry of a mapping whose key is at the given index in mapping.Content.
func entryAt(mapping *yaml.Node, i int) yamlEntry {
	return yamlEntry{key: mapping.Content[i], value: mapping.Content[i+1], siblings: len(mapping.Content)/2 - 1}
}

// entriesTo returns the entries on the path to a key, starting with the outermost. It stops where a name is missing, or
// a value is not a block mapping.
func entriesTo(mapping *yaml.Node, key Key) []yamlEntry {
	if len(key) == 0 || !isBlockMapping(mapping) {
		return nil
	}

	for i := 0; i < len(mapping.Content); i += 2 {
		if entry := entryAt(mapping, i); entry.key.Value == key[0] {
			return append([]yamlEntry{entry}, entriesTo(entry.value, key[1:])...)
		}
	}

	return nil
}

// lines returns the offsets of the whole lines that the entry occupies. The parser does not report where an entry ends.
// So the entry extends to the last following line that is indented more than the key, or is a list item at the key's
// indentation.
func (e yamlEntry) lines(text []byte) (start, end int) {
	for range e.key.Line - 1 {
		start = lineEnd(text, start)
	}

	depth := len(indentation(text, start))
	end = lineEnd(text, start)
	isText := e.value.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0

	for at := end; at < len(text); at = lineEnd(text, at) {
		line := strings.TrimSpace(string(text[at:lineEnd(text, at)]))
		indent := len(indentation(text, at))

		isComment := strings.HasPrefix(line, "#") && (!isText || indent <= depth)
		isItem := indent == depth && (line == "-" || strings.HasPrefix(line, "- "))

		switch {
		case line == "", isComment:
		case indent > depth, isItem:
			end = lineEnd(text, at)
		default:
			return start, end
		}
	}

	return start, end
}

// yamlKey matches a line up to the colon after its key.
var yamlKey = regexp.MustCompile(`^ *("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|.*?) *:(?:\s|$)`)

// rewrite replaces the value of an entry. It keeps the comment on the key's line.
func (e yamlEntry) rewrite(text []byte, value string) ([]byte, error) {
	start, end := e.lines(text)
	line := strings.TrimSuffix(string(text[start:lineEnd(text, start)]), "\n")

	head := yamlKey.FindString(line)
	if head == "" {
		return nil, errLayout
	}

	comment := ""

	for _, candidate := range []string{e.key.LineComment, e.value.LineComment} {
		if before, ok := strings.CutSuffix(line, candidate); ok && candidate != "" {
			comment = line[len(strings.TrimRight(before, " \t")):]
		}
	}

	firstLine, rest, _ := strings.Cut(value+"\n", "\n")

	return splice(text, start, end, strings.TrimRight(head, " \t")+firstLine+comment+"\n"+rest), nil
}

// yamlScalar formats a value for a block mapping. It omits the quotes if both YAML 1.1 and 1.2 read the plain text as a
// string.
func yamlScalar(value any) string {
	if text, isString := value.(string); isString {
		if encoded, _ := yaml.Marshal(text); string(encoded) == text+"\n" {
			return text
		}
	}

	return YAML.Spell(value)
}

// blockValue formats value as the YAML text that follows "key:" on a line with the given indent. If
// below is not empty, value is nested under those further keys, one on each line.
func blockValue(indent string, below Key, value any) string {
	if len(below) == 0 {
		return " " + yamlScalar(value)
	}

	return "\n" + blockEntry(indent+"  ", below, value)
}

func blockEntry(indent string, key Key, value any) string {
	return indent + yamlScalar(key[0]) + ":" + blockValue(indent, key[1:], value)
}

// rewriteFlow edits an inline YAML mapping such as {a: 1}, which is the value of e at key. It
// applies change to the parsed document, and returns text with that whole mapping written anew.
func (e yamlEntry) rewriteFlow(text []byte, key Key, change func(Table)) ([]byte, error) {
	content, err := YAML.Parse(text)
	if err != nil {
		return nil, err
	}

	if start, end := e.lines(text); bytes.Contains(text[lineEnd(text, start):end], []byte("#")) {
		return nil, errLayout // its comments would be lost
	}

	value, _ := content.Get(key)
	content.set(key, withSpelling(e.value, value))
	change(content)

	value, _ = content.Get(key)

	return e.rewrite(text, " "+YAML.Spell(value))
}

func (yamlSyntax) set(text []byte, key Key, value any) ([]byte, error) {
	root, err := readRoot(text)
	switch {
	case err != nil:
		return nil, err
	case root == nil:
		return splice(text, len(text), len(text), blockEntry("", key, value)+"\n"), nil
	case !isBlockMapping(root):
		return editAsJSON(text, func() ([]byte, error) { return jsonSyntax{}.set(text, key, value) })
	}

	entries := entriesTo(root, key)
	depth := len(entries)
	parent := root

	if depth > 0 {
		last := entries[depth-1]
		start, _ := last.lines(text)
		parent = last.value

		switch {
		case depth == len(key), parent.Tag == "!!null":
			return last.rewrite(text, blockValue(indentation(text, start), key[depth:], value))
		case !isBlockMapping(parent):
			return last.rewriteFlow(text, key[:depth], func(content Table) { content.set(key, value) })
		}
	}

	start, end := entryAt(parent, len(parent.Content)-2).lines(text)

	return splice(text, end, end, blockEntry(indentation(text, start), key[depth:], value)+"\n"), nil
}

func (yamlSyntax) remove(text []byte, key Key) ([]byte, error) {
	root, err := readRoot(text)
	if err != nil {
		return nil, err
	}
	if !isBlockMapping(root) {
		return editAsJSON(text, func() ([]byte, error) { return jsonSyntax{}.remove(text, key) })
	}

	entries := entriesTo(root, key)
	depth := len(entries)

	if depth == 0 {
		return nil, errLayout
	}
	if depth < len(key) {
		return entries[depth-1].rewriteFlow(text, key[:depth], func(content Table) { content.remove(key) })
	}

	start, end := entries[depth-1].lines(text)
	text = splice(text, start, end, "")

	// A parent without entries would become null, so remove it too. Remove only the parent's own line, to keep the
	// comments below it.
	for ; depth > 1 && entries[depth-1].siblings == 0; depth-- {
		start, _ := entries[depth-2].lines(text)
		text = splice(text, start, lineEnd(text, start), "")
	}

	return text, nil
}

// editAsJSON edits a YAML document that is one mapping in braces, like the kubelet's configuration on some clouds. It
// calls the given function if the text is valid JSON, and otherwise refuses the edit with errLayout.
func editAsJSON(text []byte, edit func() ([]byte, error)) ([]byte, error) {
	if _, err := JSON.Parse(text); err != nil {
		return nil, errLayout
	}

	return edit()
}

func (yamlSyntax) span(text []byte, key Key) (start, end int, ok bool) {
	root, _ := readRoot(text) // nil after an error
	if root != nil && !isBlockMapping(root) {
		return jsonSyntax{}.span(text, key)
	}

	entries := entriesTo(root, key)
	if len(entries) < len(key) {
		return 0, 0, false
	}

	start, end = entries[len(key)-1].lines(text)
	head := bytes.TrimRight(yamlKey.Find(text[start:end]), " \t\n")

	return start + len(head), end, len(head) > 0
}
