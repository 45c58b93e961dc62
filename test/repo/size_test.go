package repo

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"path"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	maxMethods   = 40   // of a type, on all systems together
	maxCodeLines = 6000 // of a package, without tests, comments and blank lines
	maxOversized = 5
)

// oversized has the types and packages that may exceed their limit, each with the reason.
var oversized = map[string]string{
	"core/host.View":                         "all reads below a root must share its one walk, which checks symlinks and owners",
	"core/host.Tree":                         "it is the only way to write below a root, so that each write passes the same checks and is recorded",
	"backends/jail/controlplane/state.State": "short accessors that keep the records, their indexes and the journal in step",
	"test/contract.jailFixture":              "each case of the drivers' contract is a method",
}

func TestSource_staysWithinItsSizeLimits(t *testing.T) {
	sizes := newSizes()
	goFiles(t, func(name, source string) {
		if !strings.HasSuffix(name, "_test.go") {
			sizes.add(t, name, source)
		}
	})

	for name, methods := range sizes.methods {
		if len(methods) > maxMethods && oversized[name] == "" {
			t.Errorf("%s has %d methods, the limit is %d: split it by responsibility", name, len(methods), maxMethods)
		}
	}

	for dir, lines := range sizes.lines {
		if lines > maxCodeLines && oversized[dir] == "" {
			t.Errorf("%s has %d lines of code, the limit is %d: give a concept its own package", dir, lines, maxCodeLines)
		}
	}

	for name := range oversized {
		if len(sizes.methods[name]) <= maxMethods && sizes.lines[name] <= maxCodeLines {
			t.Errorf("%s is within its limit: remove its exception", name)
		}
	}

	if len(oversized) > maxOversized {
		t.Errorf("there are %d exceptions, the limit is %d", len(oversized), maxOversized)
	}
}

func TestSizes_countCodeAndMethods(t *testing.T) {
	got := newSizes()
	got.add(t, "x/x_linux.go", "package x\n\n// A comment.\nfunc (T) a() {}\nfunc (*T) b() {} // another\nfunc c() {}\n")
	got.add(t, "x/x_freebsd.go", "package x\n/*\n*/\nfunc (T) a() {}\nfunc (*G[K, V]) d() {}\nconst e = `1\n2`\n")

	want := sizes{
		lines:   map[string]int{"x": 9},
		methods: map[string]map[string]bool{"x.T": {"a": true, "b": true}, "x.G": {"d": true}},
	}

	if diff := cmp.Diff(want, got, cmp.AllowUnexported(sizes{})); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

type sizes struct {
	lines   map[string]int             // by directory
	methods map[string]map[string]bool // by DIRECTORY.TYPE
}

func newSizes() sizes {
	return sizes{lines: map[string]int{}, methods: map[string]map[string]bool{}}
}

func (s sizes) add(t *testing.T, name, source string) {
	t.Helper()

	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	dir := path.Dir(name)
	s.lines[dir] += codeLines(source)

	for _, declaration := range file.Decls {
		method, isFunc := declaration.(*ast.FuncDecl)
		if !isFunc || method.Recv == nil {
			continue
		}

		owner := dir + "." + receiverType(method)
		if s.methods[owner] == nil {
			s.methods[owner] = map[string]bool{}
		}

		s.methods[owner][method.Name.Name] = true
	}
}

// receiverType returns T for the receivers T, *T and *T[K].
func receiverType(method *ast.FuncDecl) string {
	for node := range ast.Preorder(method.Recv.List[0].Type) {
		if name, isName := node.(*ast.Ident); isName {
			return name.Name
		}
	}

	return ""
}

func codeLines(source string) int {
	file := token.NewFileSet().AddFile("", -1, len(source))

	var tokens scanner.Scanner
	tokens.Init(file, []byte(source), nil, 0)

	lines := map[int]bool{}
	for {
		position, kind, text := tokens.Scan()
		if kind == token.EOF {
			return len(lines)
		}

		// A raw string can have several lines.
		for offset := range strings.Count(strings.TrimSpace(text), "\n") + 1 {
			lines[file.Line(position)+offset] = true
		}
	}
}
