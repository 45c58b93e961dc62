package jailapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"gopkg.in/yaml.v3"
)

// marshalYAML encodes v as YAML. If any string in v contains a line break, all string values are written in double
// quotes. This avoids block scalars, which yaml.v3 cannot read back if the text starts with a tab or a blank line.
func marshalYAML(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil || !lineBreak.Match(text) {
		return yaml.Marshal(v)
	}

	tokens := json.NewDecoder(bytes.NewReader(text))
	tokens.UseNumber()
	return yaml.Marshal(quotedNode(tokens))
}

var lineBreak = regexp.MustCompile(`\\n|\\u202[89]|\x{85}`)

// quotedNode converts the next value of a JSON stream to a YAML node whose string values are in double quotes. The
// stream must be valid JSON, because errors are ignored.
func quotedNode(tokens *json.Decoder) *yaml.Node {
	switch token, _ := tokens.Token(); token := token.(type) {
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		if token == '{' {
			n.Kind = yaml.MappingNode
		}

		for tokens.More() {
			child := quotedNode(tokens)
			if token == '{' && len(n.Content)%2 == 0 && !strings.ContainsFunc(child.Value, unicode.IsSpace) {
				_ = child.Encode(child.Value) // a key is quoted only where needed
			}

			n.Content = append(n.Content, child)
		}

		_, _ = tokens.Token()
		return n
	case string:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: token, Style: yaml.DoubleQuotedStyle}
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	}
}
