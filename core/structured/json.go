package structured

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

type jsonSyntax struct{}

func (jsonSyntax) parse(text []byte) (Table, error) {
	var object map[string]json.RawMessage

	err := json.Unmarshal(text, &object)
	if syntaxErr, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(text[:syntaxErr.Offset], []byte("\n")), errSyntax)
	}
	if err != nil || object == nil {
		return nil, errors.New("the top level is not an object")
	}

	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()

	var content map[string]any
	if err := decoder.Decode(&content); err != nil {
		return nil, err
	}

	return normalize(content).(Table), nil
}

// A jsonObject holds the byte offsets of an object and its members within a JSON text.
type jsonObject struct {
	open    int // of "{"
	members []jsonMember
}

type jsonMember struct {
	name  string
	start int
	value int
	end   int
}

// readObject reads the JSON object that begins at the given offset. The text must be valid JSON.
func readObject(text []byte, open int) (jsonObject, error) {
	object := jsonObject{open: open}
	decoder := json.NewDecoder(bytes.NewReader(text[open:]))
	offset := func() int { return open + int(decoder.InputOffset()) }

	if _, err := decoder.Token(); err != nil {
		return object, err
	}

	for decoder.More() {
		start := offset() + bytes.IndexByte(text[offset():], '"')

		token, err := decoder.Token()
		if err != nil {
			return object, err
		}

		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return object, err
		}

		name, _ := token.(string)
		member := jsonMember{name: name, start: start, value: offset() - len(value), end: offset()}
		object.members = append(object.members, member)
	}

	_, err := decoder.Token()

	return object, err
}

// index returns the index of a member, or -1.
func (o jsonObject) index(name string) int {
	return slices.IndexFunc(o.members, func(m jsonMember) bool { return m.name == name })
}

// descend returns the objects that enclose a key, starting with the outermost. It stops at the first parent that is
// missing or is not an object.
func descend(text []byte, key Key) (objects []jsonObject, err error) {
	open := bytes.IndexByte(text, '{')

	for depth, name := range key {
		object, err := readObject(text, open)
		if err != nil {
			return nil, err
		}

		objects = append(objects, object)

		i := object.index(name)
		if i < 0 || depth == len(key)-1 || text[object.members[i].value] != '{' {
			break
		}

		open = object.members[i].value
	}

	return objects, nil
}

func (jsonSyntax) set(text []byte, key Key, value any) ([]byte, error) {
	if len(bytes.TrimSpace(text)) == 0 {
		text = []byte("{}\n")
	}

	objects, err := descend(text, key)
	if err != nil {
		return nil, err
	}

	depth := len(objects) - 1
	object := objects[depth]
	written := JSON.Spell(nested(key[depth+1:], value))

	if i := object.index(key[depth]); i >= 0 {
		return splice(text, object.members[i].value, object.members[i].end, written), nil
	}

	member := quote(key[depth]) + ": " + written
	if len(object.members) == 0 {
		return splice(text, object.open+1, object.open+1, member), nil
	}

	last := object.members[len(object.members)-1]

	separator := ", "
	if lineStart(text, last.start) > object.open {
		separator = ",\n" + indentation(text, last.start)
	}

	return splice(text, last.end, last.end, separator+member), nil
}

func (jsonSyntax) remove(text []byte, key Key) ([]byte, error) {
	objects, err := descend(text, key)
	if err != nil {
		return nil, err
	}

	depth := len(objects) - 1
	for depth > 0 && len(objects[depth].members) == 1 {
		depth--
	}

	members := objects[depth].members

	switch i := objects[depth].index(key[depth]); {
	case i < 0:
		return nil, errLayout
	case i > 0:
		return splice(text, members[i-1].end, members[i].end, ""), nil
	case len(members) > 1:
		return splice(text, members[0].start, members[1].start, ""), nil
	default:
		return splice(text, members[0].start, members[0].end, ""), nil
	}
}

func (jsonSyntax) span(text []byte, key Key) (start, end int, ok bool) {
	if !json.Valid(text) {
		return 0, 0, false
	}

	objects, err := descend(text, key)
	if err != nil || len(objects) < len(key) {
		return 0, 0, false
	}

	parent := objects[len(key)-1]

	i := parent.index(key.name())
	if i < 0 {
		return 0, 0, false
	}

	return parent.members[i].value, parent.members[i].end, true
}
