package doctest

import (
	"regexp"
	"strings"
)

// elision stands for any number of lines if it is alone on its line, and otherwise for any text
// within a line.
const elision = "…"

// volatile lists the values that differ from run to run.
var volatile = []struct {
	mask    string
	pattern *regexp.Regexp
}{
	{"TIME", regexp.MustCompile(`\d{4}-\d\d-\d\d([T ][\d:.]+(Z|[+-]\d\d:\d\d)?)?`)},
	{"TIME", regexp.MustCompile(`[A-Z][a-z]{2} [A-Z][a-z]{2} +\d+ [\d:]{8} \d{4}`)},
	{"DURATION", regexp.MustCompile(`\b(\d+(\.\d+)?(µs|ms|s|m|h))+\b`)},
	{"DIGEST", regexp.MustCompile(`\b[0-9a-f]{12,}\b`)},
	{"UUID", regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-DIGEST`)},
	{"ADDRESS", regexp.MustCompile(`\b10\.7[89]\.\d+\.\d+`)}, // in a jail cluster
	{"POD", regexp.MustCompile(`\bnode-debugger-[\w-]+`)},
	{"${1}-N", regexp.MustCompile(`\b(node|web)-\d\b`)}, // whichever is chosen first
	{" ", regexp.MustCompile(`[ \t]+`)},                 // the columns of a table depend on the above
}

// progress is a line that a command prints while it waits. Which ones it sees depends on timing.
var progress = regexp.MustCompile(`(?m)^(Waiting: |Pulling the image |\d+ of \d+ nodes are ).*\n`)

// matches reports whether a page that shows one text is truthful about another that was printed.
func matches(shown, printed string) bool {
	var pattern strings.Builder
	for line := range strings.Lines(mask(shown)) {
		if line == elision+"\n" {
			pattern.WriteString(`(.*\n)*`)
			continue
		}

		pattern.WriteString(strings.ReplaceAll(regexp.QuoteMeta(line), elision, ".*"))
	}

	return regexp.MustCompile(`\A` + pattern.String() + `\z`).MatchString(mask(printed))
}

func mask(text string) string {
	text = progress.ReplaceAllString(trimLines(text), "")
	for _, value := range volatile {
		text = value.pattern.ReplaceAllString(text, value.mask)
	}

	return text
}

// trimLines removes the white space that a reader cannot see, and ends each line with a newline.
func trimLines(text string) string {
	var trimmed strings.Builder
	for line := range strings.Lines(strings.TrimRight(text, " \r\n")) {
		trimmed.WriteString(strings.TrimRight(line, " \t\r\n") + "\n")
	}

	return trimmed.String()
}
