// Command testsummary reads the events of go test -json from standard input, and says in a few lines
// what passed, what failed, and what was skipped for which reason.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

func main() {
	text, err := summarize(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, "testsummary:", err)
		os.Exit(1)
	}

	fmt.Print(text)
}

// An event is described in go doc test2json. Test is empty for the package as a whole.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
}

var (
	logLine     = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)
	missingPart = regexp.MustCompile(`^needs ([^:]+):`) // as test/support/parts reports it
)

type summary struct {
	passed   int
	packages map[string]bool // those in which a test has passed
	failed   []string        // packages
	missing  map[string]int  // skipped tests, by the part that they need
	skipped  map[string]int  // other skipped tests, by their reason

	lastLog map[string]string // by package and test
}

func summarize(events io.Reader) (string, error) {
	s := &summary{
		packages: map[string]bool{},
		missing:  map[string]int{},
		skipped:  map[string]int{},
		lastLog:  map[string]string{},
	}

	decoder := json.NewDecoder(events)
	for {
		var e event

		switch err := decoder.Decode(&e); {
		case errors.Is(err, io.EOF):
			return s.String(), nil
		case err != nil:
			return "", err
		}

		s.add(e)
	}
}

func (s *summary) add(e event) {
	test := e.Package + "." + e.Test

	switch {
	case e.Test == "" && e.Action == "fail":
		s.failed = append(s.failed, e.Package)

	case e.Test == "":

	case e.Action == "pass":
		s.passed++
		s.packages[e.Package] = true

	case e.Action == "skip":
		s.addSkip(cmp.Or(s.lastLog[test], "no reason given"))

	default:
		if match := logLine.FindStringSubmatch(e.Output); match != nil {
			s.lastLog[test] = match[1]
		}
	}
}

func (s *summary) addSkip(reason string) {
	if match := missingPart.FindStringSubmatch(reason); match != nil {
		s.missing[match[1]]++
	} else {
		s.skipped[reason]++
	}
}

func (s *summary) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "Passed:  %d tests in %d packages\n", s.passed, len(s.packages))

	if len(s.missing) > 0 {
		fmt.Fprintf(&text, "Skipped: tests that need %s\n", byFrequency(s.missing))
	}

	if len(s.skipped) > 0 {
		fmt.Fprintf(&text, "Skipped: %s\n", byFrequency(s.skipped))
	}

	for _, name := range s.failed {
		fmt.Fprintf(&text, "FAILED:  %s\n", name)
	}

	return text.String()
}

// byFrequency returns a list such as "root (12), strace (1)".
func byFrequency(counts map[string]int) string {
	names := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(names, func(a, b string) int { return counts[b] - counts[a] })

	for i, name := range names {
		names[i] = fmt.Sprintf("%s (%d)", name, counts[name])
	}

	return strings.Join(names, ", ")
}
