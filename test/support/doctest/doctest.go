// Package doctest lets tests run the examples of the documentation, and keeps their output fresh.
//
// An example is a block of the language sh. A block of the language text directly below it shows
// what the commands print. If the last command is meant to fail, a comment above the example gives
// its exit status:
//
//	<!-- exits with 14 -->
//
// With the flag -update, Check rewrites output that no longer matches. See
// docs/develop/testing.md.
//
// The comparison ignores times, digests, the width of columns, the order of nodes and replicas, cluster addresses and
// progress lines.
package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/test/support/golden"
)

// top is the root of the checkout, as seen from a system suite, which is the working directory of its tests.
const top = "../.."

// separator is the line that a Script prints before, between and after the examples.
const separator = "--- example ---"

var examplePattern = regexp.MustCompile(
	`(?s)(?:<!-- exits with (\d+) -->\n+)?` + "```sh\n(.*?)```\n" + "(?:\n```text\n(.*?)```\n)?")

// A Text is a page of the documentation, or one of its sections.
type Text struct {
	path    string
	heading string // empty for a whole page
	content string
	offset  int // of content in the page
}

type example struct {
	commands   string
	exitStatus string // empty for success
	hasOutput  bool
	output     string
	outputAt   int // the offset of output in the page
}

// Page reads a page. Its path is relative to the root of the checkout.
func Page(t testing.TB, path string) Text {
	t.Helper()

	return read(t, filepath.Join(top, path), "")
}

// Section reads a page from a heading up to the next heading of the second level.
func Section(t testing.TB, path, heading string) Text {
	t.Helper()

	return read(t, filepath.Join(top, path), heading)
}

func read(t testing.TB, path, heading string) Text {
	t.Helper()

	files.Lock()
	defer files.Unlock()

	_, text := readLocked(t, path, heading)

	return text
}

// files keeps parallel tests from reading a page while it is rewritten.
var files sync.Mutex

func readLocked(t testing.TB, path, heading string) (page string, text Text) {
	t.Helper()

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	page = string(data)
	if heading == "" {
		return page, Text{path: path, content: page}
	}

	_, rest, found := strings.Cut(page, "# "+heading+"\n")
	if !found {
		t.Fatalf("%s has no heading %q", path, heading)
	}

	content := rest
	if end := strings.Index(rest, "\n## "); end >= 0 {
		content = rest[:end+1]
	}

	return page, Text{path: path, heading: heading, content: content, offset: len(page) - len(rest)}
}

// Blocks returns the code blocks of a language. It fails the test if there are none.
func (text Text) Blocks(t testing.TB, language string) []string {
	t.Helper()

	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text.content, -1) {
		blocks = append(blocks, match[1])
	}

	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block under %q", text.path, language, text.heading)
	}

	return blocks
}

// Code returns the code blocks of a language as one text.
func (text Text) Code(t testing.TB, language string) string {
	t.Helper()

	return strings.Join(text.Blocks(t, language), "")
}

func (text Text) examples() []example {
	var examples []example
	for _, at := range examplePattern.FindAllStringSubmatchIndex(text.content, -1) {
		group := func(n int) string {
			if at[2*n] < 0 {
				return ""
			}

			return text.content[at[2*n]:at[2*n+1]]
		}

		examples = append(examples, example{
			exitStatus: group(1),
			commands:   group(2),
			hasOutput:  at[6] >= 0,
			output:     group(3),
			outputAt:   text.offset + at[6],
		})
	}

	return examples
}

// Script returns the examples as one script for sh -e, so that they share their variables. Pass
// all that it prints to Check.
func (text Text) Script() string {
	const printSeparator = "echo '" + separator + "'\n"

	var script strings.Builder
	script.WriteString(printSeparator)

	for _, e := range text.examples() {
		script.WriteString(strings.TrimSuffix(e.commands, "\n"))
		if e.exitStatus != "" {
			script.WriteString(" && exit 1 || test $? = " + e.exitStatus)
		}

		script.WriteString("\n" + printSeparator)
	}

	return script.String()
}

// Check compares what the Script has printed with the output that the page shows. It returns what
// the examples themselves have printed.
func (text Text) Check(t testing.TB, printed string) string {
	t.Helper()

	examples := text.examples()
	pieces := strings.Split(printed+"\n", separator+"\n") // the caller may have trimmed the last newline
	if len(examples) == 0 || len(pieces) != len(examples)+2 {
		t.Fatalf("%s: want the output of %d examples under %q, got:\n%s", text.path, len(examples), text.heading, printed)
	}

	outputs := pieces[1 : len(pieces)-1]
	for i, e := range examples {
		switch {
		case !e.hasOutput || matches(e.output, outputs[i]):
		case *golden.Update:
			text.rewrite(t, i, outputs[i])
		default:
			t.Errorf("%s is out of date: run this test with -update.\n%s\nThe page shows:\n%s\nThe commands print:\n%s",
				text.path, e.commands, e.output, outputs[i])
		}
	}

	return strings.Join(outputs, "")
}

// rewrite replaces the output of one example.
func (text Text) rewrite(t testing.TB, index int, output string) {
	t.Helper()

	files.Lock()
	defer files.Unlock()

	// An earlier rewrite may have moved the example.
	page, current := readLocked(t, text.path, text.heading)
	e := current.examples()[index]

	page = page[:e.outputAt] + trimLines(output) + page[e.outputAt+len(e.output):]
	if err := os.WriteFile(text.path, []byte(page), 0o644); err != nil {
		t.Fatal(err)
	}
}
