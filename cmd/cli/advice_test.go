package cli

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/plugins/all"
	"github.com/tlspu/keel/test/support/must"
)

// variable stands for a part of a message that is only known at run time.
const variable = "%s"

var (
	// mention matches a command of Keel in a message, and the rest of its clause.
	mention   = regexp.MustCompile(`(?:^|[\s("'` + "`" + `])keel ((?:[a-z]|--).*)`)
	clauseEnd = regexp.MustCompile(`[,;:.](\s|$)|[()|&"'` + "`" + `]| (and|or|keel|--)( |$)`)
)

// prose lists the words that continue a sentence after "keel" or after a group of commands, as in "run keel as root".
var prose = strings.Fields(`as binary cannot command does first followed for has lists never on process reads secrets
	supports yourself`)

// TestMessages_adviseCommandsThatExist reads all strings of the product. Wherever one mentions a command of Keel, that
// command must exist, with the flags that follow it.
func TestMessages_adviseCommandsThatExist(t *testing.T) {
	t.Parallel()

	commands := newCommandTrees()
	count := 0

	for position, text := range productStrings(t) {
		for _, words := range mentionedCommands(text) {
			count++

			if err := commands.check(words); err != nil {
				t.Errorf("%s: keel %s: %v", position, strings.Join(words, " "), err)
			}
		}
	}

	if count < 400 {
		t.Errorf("found only %d commands, so the search is broken", count)
	}
}

func TestMessages_wrongAdviceIsNoticed(t *testing.T) {
	t.Parallel()

	commands := newCommandTrees()

	for text, want := range map[string]string{
		"run keel compose -p %s rollback --restore-data, or pass --other": "<nil>",
		"run keel compose -p %s rollback --restore-dat":                   "keel compose rollback has no flag --restore-dat",
		"see keel status, and then keel rollout repeat %s":                "keel rollout has no command repeat",
		"try keel revert %d": "keel has no command revert",
	} {
		mentions := mentionedCommands(text)

		if got := fmt.Sprint(commands.check(mentions[len(mentions)-1])); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

// mentionedCommands returns the words that follow each "keel" in a message, up to the end of the clause.
func mentionedCommands(text string) (commands [][]string) {
	for {
		match := mention.FindStringSubmatchIndex(text)
		if match == nil {
			return commands
		}

		clause := clauseEnd.Split(text[match[2]:match[3]], 2)[0]
		commands = append(commands, strings.Fields(clause))
		text = text[match[2]+len(clause):]
	}
}

// commandTrees holds the root command for each backend, because some commands and flags depend on the backend.
type commandTrees []*cobra.Command

func newCommandTrees() commandTrees {
	trees := commandTrees{Describe(all.Set())}

	for _, backend := range []string{"jail", "kubernetes"} {
		a := &app{set: all.Set(), args: []string{"--backend=" + backend}, out: output.NewStream(io.Discard), err: io.Discard}
		trees = append(trees, a.command())
	}

	return trees
}

// check returns an error unless some backend has the command and the flags that words name.
func (trees commandTrees) check(words []string) (err error) {
	for _, root := range trees {
		if err = checkWords(root, withLongGroupFlags(root, catalog{set: all.Set()}.backends(), words)); err == nil {
			break
		}
	}

	return err
}

func checkWords(cmd *cobra.Command, words []string) error {
	var flags []string

	for i, word := range words {
		isValue := i > 0 && takesValue(cmd, words[i-1])
		sub, _, _ := cmd.Find([]string{word})

		switch {
		case isValue || word == "-":
		case strings.HasPrefix(word, "-"):
			flags = append(flags, word)
		case sub != nil && sub != cmd:
			cmd = sub
		case !cmd.HasSubCommands():
		case slices.Contains(prose, word), strings.Contains(word, "%"), word == strings.ToUpper(word):
			return nil
		default:
			return fmt.Errorf("%s has no command %s", cmd.CommandPath(), word)
		}
	}

	for _, flag := range flags {
		if lookUpFlag(cmd, flag) == nil && !strings.Contains(flag, "-%") {
			return fmt.Errorf("%s has no flag %s", cmd.CommandPath(), flag)
		}
	}

	return nil
}

// lookUpFlag returns the flag that a word such as -f or --output=json sets, or nil.
func lookUpFlag(cmd *cobra.Command, word string) *pflag.Flag {
	cmd.InitDefaultHelpFlag() // also adds the inherited flags

	name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
	if len(name) == 1 {
		return cmd.Flags().ShorthandLookup(name)
	}

	return cmd.Flag(name)
}

// takesValue reports whether word is a flag that may be followed by its value. A flag that the command lacks may belong
// to a subcommand.
func takesValue(cmd *cobra.Command, word string) bool {
	if len(word) < 2 || word[0] != '-' || strings.Contains(word, "=") {
		return false
	}

	flag := lookUpFlag(cmd, word)

	return flag == nil || flag.NoOptDefVal == ""
}

// productStrings returns the strings of the product's source by their positions. It joins a concatenation.
func productStrings(t *testing.T) map[token.Position]string {
	texts := map[token.Position]string{}
	files := token.NewFileSet()

	collect := func(node ast.Node) bool {
		// TestHelp_examplesParse checks the examples, which also pass flags to other programs.
		if field, isField := node.(*ast.KeyValueExpr); isField && fmt.Sprint(field.Key) == "Example" {
			return false
		}

		text := textOf(node)
		if strings.Contains(text, "keel ") {
			texts[files.Position(node.Pos())] = text
		}

		return !strings.Contains(text, "keel ")
	}

	read := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}

		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err == nil {
			ast.Inspect(file, collect)
		}

		return err
	}

	for _, dir := range []string{"api", "backends", "cmd", "core", "plugins"} {
		must.NoError(t, filepath.WalkDir(filepath.Join("..", "..", dir), read))
	}

	return texts
}

// textOf returns the value of a string or of a concatenation, with variable for everything else.
func textOf(node ast.Node) string {
	switch node := node.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(node.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		if node.Op == token.ADD {
			return textOf(node.X) + textOf(node.Y)
		}
	}

	return variable
}
