package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"

	"gopkg.in/yaml.v3"
)

// WriteYAML writes v as one YAML document. It converts the JSON encoding of v, so both formats
// have the same keys and values, and yaml struct tags have no effect.
func WriteYAML(w io.Writer, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode YAML: %w", err)
	}

	converter := yamlConverter{
		tokens: json.NewDecoder(bytes.NewReader(data)),
		// These strings must be quoted. YAML 1.1 reads words such as "on" as booleans, and 1:30 as a number. Strings
		// with newlines would become block scalars, some of which yaml.v3 cannot read back.
		needsQuotes: regexp.MustCompile(`^(?i:y|n|yes|no|on|off|<<|[-+]?[0-9_]+(:[0-5]?[0-9])+(\.[0-9_]*)?)$|[^ -~]`),
	}
	converter.tokens.UseNumber()

	node, err := converter.next()
	if err != nil {
		return fmt.Errorf("encode YAML: %w", err)
	}

	return yaml.NewEncoder(w).Encode(node)
}

// A yamlConverter turns a stream of JSON tokens into YAML nodes, and keeps the order of keys.
type yamlConverter struct {
	tokens      *json.Decoder
	needsQuotes *regexp.Regexp
}

func (c yamlConverter) next() (*yaml.Node, error) {
	token, err := c.tokens.Token()
	if err != nil {
		return nil, err
	}

	switch token := token.(type) {
	case json.Delim:
		if token == '{' {
			return c.collection(yaml.MappingNode)
		}

		return c.collection(yaml.SequenceNode)
	case string:
		node := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: token}
		if c.needsQuotes.MatchString(token) {
			node.Style = yaml.DoubleQuotedStyle
		}

		return node, nil
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}, nil
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}, nil
	}
}

// collection converts the rest of an object or array, including its closing bracket.
func (c yamlConverter) collection(kind yaml.Kind) (*yaml.Node, error) {
	node := &yaml.Node{Kind: kind}

	for c.tokens.More() {
		child, err := c.next()
		if err != nil {
			return nil, err
		}

		node.Content = append(node.Content, child)
	}

	_, err := c.tokens.Token()

	return node, err
}
