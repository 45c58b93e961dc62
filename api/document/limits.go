package document

import (
	"bytes"
	"errors"
	"fmt"

	"gopkg.in/yaml.v3"
)

const (
	// maxMarks limits the number of values that the YAML parser creates, each of which takes about 200 bytes. With this
	// limit, parsing a text of 16 MiB needs at most ten times that much memory.
	maxMarks = 1 << 18
	// maxDepth is the maximum nesting of lists and mappings.
	maxDepth = 64
	// maxExpanded is the maximum number of values in a document after all aliases are expanded.
	maxExpanded = 100_000
)

// checkSize rejects a text that may contain more than maxMarks values, before the text is parsed. It estimates the
// number by counting the characters that begin or end a value. The estimate can be too high, because only the parser
// could skip such characters inside quotes and block scalars.
//
// checkSize also rejects %TAG directives, because parsing many of them takes quadratic time.
func checkSize(text []byte) error {
	if bytes.HasPrefix(text, []byte("%TAG")) || bytes.Contains(text, []byte("\n%TAG")) {
		return errors.New("the file contains a %TAG directive; remove it, and the tags that need it")
	}
	if len(text) <= maxMarks {
		return nil
	}

	marks := 0
	for i, c := range text {
		switch c {
		case ',', '[', '{':
			marks++
		case ':', '-', '?', '#':
			endsToken := i+1 == len(text) || bytes.IndexByte([]byte(" \t\r\n,[]{}\"'"), text[i+1]) >= 0
			followsQuote := i > 0 && (text[i-1] == '"' || text[i-1] == '\'')
			if endsToken || followsQuote {
				marks++
			}
		}
	}

	if marks > maxMarks {
		return fmt.Errorf("the file contains up to %d keys and values, but the limit is %d; split it into several files",
			marks, maxMarks)
	}

	return nil
}

// A measure counts the values of a document as if its aliases were expanded.
type measure struct {
	from  int                // the line on which the document begins
	sizes map[*yaml.Node]int // the number of values in each anchor; 0 while it is being counted
}

// check rejects a document that is nested too deeply, is too large once its aliases are expanded, or has an alias that
// refers to itself.
func (m *measure) check(n *yaml.Node) error {
	_, err := m.size(n, 0)
	return err
}

func (m *measure) size(n *yaml.Node, depth int) (int, error) {
	if depth > maxDepth {
		return 0, fmt.Errorf("line %d: lists and mappings are nested deeper than %d levels", n.Line, maxDepth)
	}
	if n.Kind == yaml.AliasNode {
		return m.alias(n, depth)
	}

	sum := 1
	for _, c := range n.Content {
		size, err := m.size(c, depth+1)
		if err != nil {
			return 0, err
		}

		sum += size
		if sum > maxExpanded {
			advice := "; split it into several documents"
			if len(m.sizes) > 0 {
				advice = " once its aliases are expanded; use fewer aliases"
			}

			return 0, fmt.Errorf("line %d: the document holds more than %d values%s", c.Line, maxExpanded, advice)
		}
	}

	return sum, nil
}

func (m *measure) alias(n *yaml.Node, depth int) (int, error) {
	size, known := m.sizes[n.Alias]
	switch {
	case n.Alias.Line < m.from:
		return 0, fmt.Errorf(
			"line %d: an alias refers to an anchor of another document; define the anchor in this document", n.Line)
	case known && size == 0:
		return 0, fmt.Errorf("line %d: an alias refers to itself", n.Line)
	case known:
		return size, nil
	}

	m.sizes[n.Alias] = 0
	size, err := m.size(n.Alias, depth)
	m.sizes[n.Alias] = size

	return size, err
}
