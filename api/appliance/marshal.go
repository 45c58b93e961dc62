package appliance

import (
	"bytes"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// Marshal builds a YAML spec from entries in the form that [Spec.Entries] returns. It adds "version", writes the
// sections in canonical order, and does not validate the result.
func Marshal(entries []Entry) ([]byte, error) {
	top := &yaml.Node{Kind: yaml.MappingNode}
	fields := tree()
	for _, name := range fields.names {
		if name == "version" {
			if err := put(top, fields, []string{name}, Version); err != nil {
				return nil, err
			}
		}

		for _, entry := range entries {
			if entry.Path[0] != name {
				continue
			}

			if err := put(top, fields, entry.Path, entry.Value); err != nil {
				return nil, err
			}
		}
	}

	escapeBreaks(top)

	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)

	if err := encoder.Encode(top); err != nil {
		return nil, err
	}

	return text.Bytes(), encoder.Close()
}

// escapeBreaks double-quotes strings with Unicode line separators, which the encoder
// escapes only in that style.
func escapeBreaks(n *yaml.Node) {
	if strings.ContainsAny(n.Value, "\u2028\u2029") {
		n.Style = yaml.DoubleQuotedStyle
	}

	for _, sub := range n.Content {
		escapeBreaks(sub)
	}
}

// put stores value at path below the YAML node at, and creates the missing parents. n is the schema
// for at, which says whether each new parent is a mapping or a list.
func put(at *yaml.Node, n *node, path []string, value any) error {
	sub := child(at, n, path[0])
	if len(path) == 1 {
		return sub.Encode(value)
	}

	next := n.get(path[0])
	if sub.Kind == 0 {
		sub.Kind = yaml.MappingNode
		if next != nil && next.kind.records {
			sub.Kind = yaml.SequenceNode
		}
	}

	return put(sub, next, path[1:], value)
}

// child returns the value of the named key in a YAML mapping. In a list of mappings, it returns the item that the name
// identifies. A missing key or item is added.
func child(at *yaml.Node, n *node, name string) *yaml.Node {
	if at.Kind == yaml.SequenceNode {
		i := slices.IndexFunc(at.Content, func(item *yaml.Node) bool { return item.Content[1].Value == name })
		if i < 0 {
			item := &yaml.Node{Kind: yaml.MappingNode}
			_ = child(item, nil, n.kind.key).Encode(name) // encoding a string cannot fail
			i = len(at.Content)
			at.Content = append(at.Content, item)
		}

		return at.Content[i]
	}

	for i := 0; i < len(at.Content); i += 2 {
		if at.Content[i].Value == name {
			return at.Content[i+1]
		}
	}

	key := &yaml.Node{}
	value := &yaml.Node{}
	key.SetString(name)
	at.Content = append(at.Content, key, value)

	return value
}
