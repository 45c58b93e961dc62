package appliance

import (
	"bytes"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// Marshal returns a document that declares these leaves, the reverse of [Spec.Leaves].
// Its sections are in canonical order, the keys below in that of the leaves. Call Read and
// Validate to find out whether it is valid.
func Marshal(entries []Entry) ([]byte, error) {
	top, fields := &yaml.Node{Kind: yaml.MappingNode}, tree()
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
	to := yaml.NewEncoder(&text)
	to.SetIndent(2)
	if err := to.Encode(top); err != nil {
		return nil, err
	}
	return text.Bytes(), to.Close()
}

// escapeBreaks puts texts in double quotes that have one of the characters that YAML reads
// as the end of a line. The encoder escapes them only there.
func escapeBreaks(n *yaml.Node) {
	if strings.ContainsAny(n.Value, "\u2028\u2029") {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, children := range n.Content {
		escapeBreaks(children)
	}
}

// put adds a value at a path below the mapping or the list of mappings at.
func put(at *yaml.Node, n *node, path []string, value any) error {
	children := child(at, n, path[0])
	if len(path) > 1 {
		if children.Kind == 0 {
			children.Kind = yaml.MappingNode
			if next := n.get(path[0]); next != nil && next.kind.records {
				children.Kind = yaml.SequenceNode
			}
		}
		return put(children, n.get(path[0]), path[1:], value)
	}
	return children.Encode(value)
}

// child returns the value of a key in a mapping, or the mapping with that name in a list.
// It adds what is missing.
func child(at *yaml.Node, n *node, name string) *yaml.Node {
	if at.Kind == yaml.SequenceNode {
		i := slices.IndexFunc(at.Content, func(item *yaml.Node) bool { return item.Content[1].Value == name })
		if i < 0 {
			item := &yaml.Node{Kind: yaml.MappingNode}
			_ = child(item, nil, n.kind.key).Encode(name) // a string can be encoded
			at.Content, i = append(at.Content, item), len(at.Content)
		}
		return at.Content[i]
	}
	for i := 0; i < len(at.Content); i += 2 {
		if at.Content[i].Value == name {
			return at.Content[i+1]
		}
	}
	key, value := &yaml.Node{}, &yaml.Node{}
	key.SetString(name)
	at.Content = append(at.Content, key, value)
	return value
}
