package structured

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

type tomlSyntax struct{}

func (tomlSyntax) parse(text []byte) (Table, error) {
	content := map[string]any{}

	err := toml.Unmarshal(text, &content)
	if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := decodeErr.Position()
		return nil, fmt.Errorf("line %d: %w", line, errSyntax)
	}
	if err != nil {
		return nil, errors.New("a key or table is already defined")
	}

	return normalize(content).(Table), nil
}

// A statement is a table's header, or a key with its value.
type statement struct {
	isHeader bool
	table    Key // the table that the header opens, or that contains the statement
	key      Key // the whole key; for a header, the same as table

	start  int // offset of the first name
	keyEnd int // offset after the last name
	limit  int // offset of the next statement's line
}

// readStatements lists the statements of a valid text.
func readStatements(text []byte) (list []statement, err error) {
	var parser unstable.Parser
	var table Key

	parser.Reset(text)

	for parser.NextExpression() {
		node := parser.Expression()
		s := statement{isHeader: node.Kind != unstable.KeyValue, limit: len(text)}

		var names Key

		for parts := node.Key(); parts.Next(); {
			raw := parts.Node().Raw
			if names == nil {
				s.start = int(raw.Offset)
			}

			s.keyEnd = int(raw.Offset + raw.Length)
			names = append(names, string(parts.Node().Data))
		}

		s.key = slices.Concat(table, names)
		if s.isHeader {
			table = names
			s.key = names
		}

		if len(list) > 0 {
			list[len(list)-1].limit = lineStart(text, s.start)
		}

		s.table = table
		list = append(list, s)
	}

	return list, parser.Error()
}

// value returns the offsets at which the value of a statement begins and ends. The parser does not report them for all
// types. So this method tries each comment and line end in turn, and takes the shortest text that parses as a value.
func (s statement) value(text []byte) (start, end int) {
	afterSign := s.keyEnd + bytes.IndexByte(text[s.keyEnd:], '=') + 1
	start = len(text) - len(bytes.TrimLeft(text[afterSign:], " \t"))

	for i := start; i < s.limit; i++ {
		if text[i] != '#' && text[i] != '\n' {
			continue
		}

		candidate := bytes.TrimRight(text[start:i], " \t\r")
		if toml.Unmarshal(append([]byte("v="), candidate...), &map[string]any{}) == nil {
			return start, start + len(candidate)
		}
	}

	return start, s.limit - 1
}

// end returns where the line after the statement begins.
func (s statement) end(text []byte) int {
	if s.isHeader {
		return lineEnd(text, s.keyEnd)
	}

	_, end := s.value(text)

	return lineEnd(text, end)
}

// holder returns the index of the statement that sets a key. If the key lies within an inline table, that is the
// statement that sets the table. It returns -1 if there is no such statement.
func holder(list []statement, key Key) int {
	return slices.IndexFunc(list, func(s statement) bool { return !s.isHeader && key.hasPrefix(s.key) })
}

// rewrite returns the TOML text with the value of statement s replaced. It gets the new value by
// applying change to the parsed document.
func (s statement) rewrite(text []byte, change func(Table)) ([]byte, error) {
	content, err := TOML.Parse(text)
	if err != nil {
		return nil, err
	}

	change(content)

	value, _ := content.Get(s.key)
	start, end := s.value(text)

	return splice(text, start, end, TOML.Spell(value)), nil
}

func (tomlSyntax) set(text []byte, key Key, value any) ([]byte, error) {
	list, err := readStatements(text)
	if err != nil {
		return nil, err
	}

	if i := holder(list, key); i >= 0 {
		return list[i].rewrite(text, func(content Table) { content.set(key, value) })
	}

	line := func(indent string, table Key) string {
		return indent + key[len(table):].String() + " = " + TOML.Spell(value) + "\n"
	}

	// TOML cannot reopen a table that has a header or dotted keys, so insert the key after its last sibling.
	for _, s := range slices.Backward(list) {
		isParent := s.isHeader && slices.Equal(s.table, key.parent())
		isSibling := !s.isHeader && key.parent().hasPrefix(s.table) && s.key.parent().hasPrefix(key.parent())

		if isParent || isSibling {
			return splice(text, s.end(text), s.end(text), line(indentation(text, s.start), s.table)), nil
		}
	}

	if len(key) == 1 {
		at := endOfPreamble(text, list)
		return splice(text, at, at, line("", nil)), nil
	}

	section := "[" + key.parent().String() + "]\n" + line("", key.parent())
	if len(text) > 0 {
		section = "\n" + section
	}

	return append(slices.Clip(text), section...), nil
}

// endOfPreamble returns the offset at which to insert the first top-level key: above the first header, and above the
// comments that belong to that header.
func endOfPreamble(text []byte, list []statement) int {
	if len(list) == 0 {
		return len(text)
	}

	above := text[:lineStart(text, list[0].start)]
	if i := bytes.LastIndex(above, []byte("\n\n")); i >= 0 {
		return i + 1
	}

	return 0
}

func (tomlSyntax) remove(text []byte, key Key) ([]byte, error) {
	list, err := readStatements(text)
	if err != nil {
		return nil, err
	}

	i := holder(list, key)
	if i < 0 {
		return nil, errLayout
	}

	s := list[i]
	if len(s.key) < len(key) {
		return s.rewrite(text, func(content Table) { content.remove(key) })
	}

	start := lineStart(text, s.start)

	// If this was the only key of its table, remove the header too. An empty table can have a meaning: containerd would
	// see a runtime without a type.
	followsHeader := i > 0 && list[i-1].isHeader && list[i-1].end(text) == start
	isLast := i == len(list)-1 || list[i+1].isHeader

	if followsHeader && isLast && !bytes.Contains(text[list[i-1].keyEnd:start], []byte("#")) {
		start = lineStart(text, list[i-1].start)
		if bytes.HasSuffix(text[:start], []byte("\n\n")) {
			start--
		}
	}

	return splice(text, start, s.end(text), ""), nil
}

func (tomlSyntax) span(text []byte, key Key) (start, end int, ok bool) {
	list, err := readStatements(text)

	i := holder(list, key)
	if err != nil || i < 0 || len(list[i].key) < len(key) {
		return 0, 0, false
	}

	start, end = list[i].value(text)

	return start, end, true
}
