package template

import (
	"errors"
	"text/template/parse"

	"github.com/tlspu/keel/backends/nodeconfig/facts"
)

// staticPath returns the data path that a node refers to, such as ["Node", "Name"] for .Node.Name. It returns nil if
// the path is only known at run time, because it depends on variables or template arguments.
func (c *compiler) staticPath(n parse.Node) []string {
	var base, names []string
	switch n := n.(type) {
	case *parse.DotNode:
		return c.dot
	case *parse.FieldNode:
		base = c.dot
		names = n.Ident
	case *parse.VariableNode:
		if n.Ident[0] == "$" && c.tree == c.trees[mainName] {
			base = []string{}
			names = n.Ident[1:]
		}
	}

	if base == nil {
		return nil
	}

	path := append([]string{}, base...) // never nil
	return append(path, names...)
}

// pipePath returns the static path of a pipeline that consists of a single lookup, and otherwise nil.
func (c *compiler) pipePath(p *parse.PipeNode) []string {
	if len(p.Cmds) != 1 || len(p.Cmds[0].Args) != 1 {
		return nil
	}
	return c.staticPath(p.Cmds[0].Args[0])
}

// walkAt walks a list of actions in which "." refers to the given data path.
func (c *compiler) walkAt(place []string, l *parse.ListNode) {
	before := c.dot
	c.dot = place
	c.list(l)
	c.dot = before
}

// checkIndex validates the path in a call of index whose keys are all constants, such as index .Node "Name".
func (c *compiler) checkIndex(cmd *parse.CommandNode) {
	name, ok := cmd.Args[0].(*parse.IdentifierNode)
	hasConstantKeys := len(cmd.Args) > 2 && allText(cmd.Args[2:])
	if !ok || name.Ident != "index" || !hasConstantKeys {
		return
	}

	place := c.staticPath(cmd.Args[1])
	if place == nil {
		return
	}

	for _, key := range cmd.Args[2:] {
		place = append(place, key.(*parse.StringNode).Text)
	}

	c.check(cmd, place)
}

// check records an error if the path can never exist.
func (c *compiler) check(n parse.Node, place []string) {
	if c.checkPath == nil || place == nil {
		return
	}

	if err := c.checkPath(place); err != nil {
		c.fail(n, "%v", err)
	}
}

// checkPath rejects paths that cannot exist on any node.
func (r *root) checkPath(path []string) error {
	var at any = r
	for _, name := range path {
		in, ok := at.(container)
		if _, leaf := at.(*object); leaf || !ok {
			return nil
		}

		found, err := in.get(name)
		if errors.As(err, new(*facts.MissingError)) {
			return nil
		}
		if err != nil {
			return err
		}

		at = found
	}

	return nil
}
