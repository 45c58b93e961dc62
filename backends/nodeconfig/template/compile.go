package template

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"
)

// mainName is the name of the top-level template, as opposed to the templates that a value declares with define.
const mainName = "value"

// The names of the hooks, which are functions that compile inserts into a template. Templates cannot call them
// directly, because the parser does not know these names.
const (
	fieldHook    = "field"    // looks up .A.B
	optionalHook = "optional" // looks up the value for default, which may be missing
	emitHook     = "emit"     // converts a value to text before it is written
	rangeHook    = "each"     // checks the value that a range iterates over
	countHook    = "count"    // charges a list of actions to the budget before it runs
)

// compile parses a template and inserts hooks:
//
//	{{ .A.B }}       becomes  {{ field . "A" "B" | emit }}
//	{{ range .A }}   becomes  {{ range field . "A" | each }}{{ count N }}
//
// The hooks route all lookups, output and ranges through this package. N is the number of actions per iteration. If
// checkPath is not nil, compile calls it to validate every path that is known without executing the template.
func compile(text string, functions template.FuncMap, checkPath func(path []string) error) (map[string]*parse.Tree, error) {
	switch {
	case len(text) > maxSource:
		return nil, &funcError{text: fmt.Sprintf("the template is longer than %d MiB", maxSource>>20), safe: true}
	case strings.Count(text, "{{") > maxActions:
		return nil, &funcError{text: fmt.Sprintf("the template has more than %d actions", maxActions), safe: true}
	}

	known := map[string]any{"and": true, "or": true, "not": true} // as in Go
	for name, f := range functions {
		known[name] = f
	}

	trees, err := parse.Parse(mainName, text, "", "", known)
	if err != nil {
		return nil, err
	}

	c := compiler{trees: trees, walked: map[string]bool{}, checkPath: checkPath, dot: []string{}}
	c.template(mainName)

	for _, name := range slices.Sorted(maps.Keys(trees)) {
		c.template(name)
	}

	return trees, c.err
}

// A compiler walks the parse trees of one value's templates, checks them, and rewrites field accesses, output and
// ranges into calls of this package's functions (the hooks).
type compiler struct {
	trees     map[string]*parse.Tree
	walked    map[string]bool // false while the template is being walked
	tree      *parse.Tree
	err       error // first error
	checkPath func(path []string) error
	dot       []string // the data path that "." refers to; nil if that is only known at run time
}

// fail records an error at the position of a node, unless an earlier error has been recorded.
func (c *compiler) fail(n parse.Node, format string, args ...any) {
	if c.err == nil {
		where, _ := c.tree.ErrorContext(n)
		c.err = fmt.Errorf("template: %s: %w", where, &funcError{text: fmt.Sprintf(format, args...), safe: true})
	}
}

// template checks and rewrites the named template, unless that was done before. It returns false if
// the template calls itself, directly or through others.
func (c *compiler) template(name string) bool {
	if done, known := c.walked[name]; known {
		return done
	}

	before := c.tree
	dot := c.dot
	c.walked[name] = false
	c.tree = c.trees[name]

	if name != mainName {
		c.dot = nil // the calling template decides what the dot is
	}

	c.list(c.tree.Root)
	c.tree = before
	c.dot = dot
	c.walked[name] = true

	return true
}

// list checks and rewrites a list of template actions. It also inserts a call that counts them towards the limit on
// executed actions.
func (c *compiler) list(l *parse.ListNode) {
	if l == nil {
		return
	}

	for _, n := range l.Nodes {
		c.node(n)
	}

	n := 1 + len(l.Nodes)
	count := call(l.Pos, countHook, &parse.NumberNode{
		NodeType: parse.NodeNumber,
		Pos:      l.Pos,
		IsInt:    true,
		Int64:    int64(n),
		Text:     strconv.Itoa(n),
	})

	var action parse.Node = &parse.ActionNode{NodeType: parse.NodeAction, Pos: l.Pos, Pipe: pipe(count)}
	l.Nodes = slices.Insert(l.Nodes, 0, action)
}

func (c *compiler) node(n parse.Node) {
	switch n := n.(type) {
	case *parse.ActionNode:
		c.pipe(n.Pipe)
		if len(n.Pipe.Decl) == 0 {
			n.Pipe.Cmds = append(n.Pipe.Cmds, call(n.Pos, emitHook))
		}
	case *parse.IfNode:
		c.pipe(n.Pipe)
		c.list(n.List)
		c.list(n.ElseList)
	case *parse.WithNode:
		inner := c.pipePath(n.Pipe)
		c.pipe(n.Pipe)
		c.walkAt(inner, n.List)
		c.list(n.ElseList)
	case *parse.RangeNode:
		c.pipe(n.Pipe)
		c.walkAt(nil, n.List)
		c.list(n.ElseList)
		n.Pipe.Cmds = append(n.Pipe.Cmds, call(n.Pos, rangeHook))
	case *parse.TemplateNode:
		c.pipe(n.Pipe)
		if c.trees[n.Name] == nil {
			c.fail(n, "there is no template %q", n.Name)
		} else if !c.template(n.Name) {
			c.fail(n, "template %q calls itself", n.Name)
		}
	case *parse.TextNode, *parse.CommentNode, *parse.BreakNode, *parse.ContinueNode:
		// These evaluate nothing.
	default:
		c.fail(n, "%s is not known here", n)
	}
}

// pipe walks a pipeline, which may be nil.
func (c *compiler) pipe(p *parse.PipeNode) {
	if p == nil {
		return
	}

	for i, cmd := range p.Cmds {
		c.command(cmd, i > 0)

		if !calls(cmd, "default") {
			continue
		}

		// The value is either piped, as in .A | default "x", or the last argument, as in default "x" .A.
		if i > 0 {
			makeOptional(p.Cmds[i-1])
		} else if value, ok := cmd.Args[len(cmd.Args)-1].(*parse.PipeNode); ok {
			makeOptional(value.Cmds[len(value.Cmds)-1])
		}
	}
}

// makeOptional makes a field access in a template, such as .Vars.port, return "" instead of an error if its last key is
// missing. It leaves any other command unchanged.
func makeOptional(cmd *parse.CommandNode) {
	if calls(cmd, fieldHook) {
		cmd.Args[0] = parse.NewIdentifier(optionalHook).SetPos(cmd.Pos)
	}
}

func calls(cmd *parse.CommandNode, function string) bool {
	name, ok := cmd.Args[0].(*parse.IdentifierNode)
	return ok && name.Ident == function
}

// command checks one command of a pipeline and rewrites its field accesses, such as .Vars.port, into calls of
// Run.field. Pass true if the command receives the result of the previous one.
func (c *compiler) command(cmd *parse.CommandNode, piped bool) {
	first := cmd.Args[0]
	c.checkIndex(cmd)

	for i, arg := range cmd.Args[1:] {
		cmd.Args[i+1] = c.arg(arg)
	}

	switch n := first.(type) {
	case *parse.FieldNode, *parse.VariableNode, *parse.ChainNode:
		path := c.path(n)
		if path != nil && (piped || len(cmd.Args) > 1) {
			c.fail(n, "%s is not a function", n)
		}
		if path != nil {
			cmd.Args = path
		}
	case *parse.PipeNode:
		c.pipe(n)
	case *parse.IdentifierNode:
		hasConstantKeys := len(cmd.Args) > 2 && allText(cmd.Args[2:])
		if n.Ident == "index" && !piped && hasConstantKeys {
			cmd.Args[0] = parse.NewIdentifier(fieldHook).SetPos(n.Pos) // the hook's error may name the key
		}
	default:
		c.path(n) // n is not a path, but this rejects unknown kinds of nodes
	}
}

func allText(nodes []parse.Node) bool {
	for _, n := range nodes {
		if _, ok := n.(*parse.StringNode); !ok {
			return false
		}
	}

	return true
}

// arg checks an argument of a template command and returns its replacement. A field access such as .Vars.port becomes a
// call of Run.field.
func (c *compiler) arg(n parse.Node) parse.Node {
	if p, ok := n.(*parse.PipeNode); ok {
		c.pipe(p)
		return n
	}

	path := c.path(n)
	if path == nil {
		return n
	}

	return pipe(&parse.CommandNode{NodeType: parse.NodeCommand, Pos: n.Position(), Args: path})
}

// path rewrites a field access in a template, such as .A.B or $x.A, as a function call, such as
// `field . "A" "B"`. It returns the nodes of that call, or nil if n is not a field access.
func (c *compiler) path(n parse.Node) (args []parse.Node) {
	var base parse.Node
	var names []string
	pos := n.Position()
	c.check(n, c.staticPath(n))

	switch n := n.(type) {
	case *parse.FieldNode:
		base = &parse.DotNode{NodeType: parse.NodeDot, Pos: pos}
		names = n.Ident
	case *parse.VariableNode:
		base = &parse.VariableNode{NodeType: parse.NodeVariable, Pos: pos, Ident: n.Ident[:1]}
		names = n.Ident[1:]
	case *parse.ChainNode:
		base = c.arg(n.Node)
		names = n.Field
	case *parse.DotNode, *parse.NilNode, *parse.BoolNode, *parse.NumberNode, *parse.StringNode, *parse.IdentifierNode:
		return nil
	default:
		c.fail(n, "%s is not known here", n)
	}

	if len(names) == 0 {
		return nil
	}

	args = []parse.Node{parse.NewIdentifier(fieldHook).SetPos(pos), base}
	for _, name := range names {
		args = append(args, &parse.StringNode{
			NodeType: parse.NodeString,
			Pos:      pos,
			Quoted:   strconv.Quote(name),
			Text:     name,
		})
	}

	return args
}

// call returns a template command that calls the named one of this package's internal functions (a hook).
func call(pos parse.Pos, hook string, args ...parse.Node) *parse.CommandNode {
	return &parse.CommandNode{
		NodeType: parse.NodeCommand,
		Pos:      pos,
		Args:     append([]parse.Node{parse.NewIdentifier(hook).SetPos(pos)}, args...),
	}
}

// pipe returns a pipeline that consists of one command.
func pipe(cmd *parse.CommandNode) *parse.PipeNode {
	return &parse.PipeNode{NodeType: parse.NodePipe, Pos: cmd.Pos, Cmds: []*parse.CommandNode{cmd}}
}
