package file

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// A word is one entry of a list in a line, such as a kernel argument.
type word struct {
	text   string
	match  *regexp.Regexp
	all    bool
	absent bool
}

func readWord(p *params, want desired) (filePart, error) {
	w := word{text: p.text("word"), match: p.pattern("match"), all: p.Flag("all"), absent: want.absent}

	isSet := func(name string) bool { return p.Params[name] != "" }

	hasOthers := slices.ContainsFunc([]string{"line", "replace", "after", "before", "create"}, isSet)
	if !isSet("match") || hasOthers {
		p.Fail("word", "requires match, and cannot be combined with line, replace, after, before or create")
	}

	if _, known := p.Get("word"); known && (w.text == "" || strings.ContainsAny(w.text, " \t\"'`$\\#")) {
		p.Fail("word", `%s is not one word without quotes, $, \ or #, such as "cgroup_no_v1=all"`, p.Show(w.text))
	}

	p.validate(&want)

	return filePart{desired: want, part: w, sensitive: p.Sensitive}, p.Err()
}

// repeatable matches a kernel argument that can appear several times with different values. The match ends before the
// options of the value: in "console=ttyS0,115200", it is "console=ttyS0".
var repeatable = regexp.MustCompile(
	`^(console|hugepagesz|memmap|acpi_osi|nameserver|modprobe\.blacklist|systemd\.(mask|wants)` +
		`|rd\.(lvm\.[lv][vg]|(luks|md)\.uuid|driver\.blacklist))=[^,]*`)

// wordName returns the option that a word sets, such as "quiet" for "quiet=1". For kernel arguments
// that may be repeated, the result includes the value, so that console=tty0 and console=ttyS0 count
// as different options.
func wordName(text string) string {
	name, _, _ := strings.Cut(text, "=")
	return cmp.Or(repeatable.FindString(text), name)
}

// hasNameOf reports whether other sets the same option as w, as quiet=0 does for both quiet=1 and
// quiet.
func (w word) hasNameOf(other string) bool {
	return wordName(other) == wordName(w.text) || strings.HasPrefix(other, w.text+"=")
}

func (w word) declared() (name, value string) { return "word", w.text }

func (w word) edit(t text) (edited text, at []int, err error) {
	at = t.find(w.match.MatchString)

	switch {
	case len(at) == 0 && !w.absent:
		return nil, nil, errors.New("no line matches, so the word cannot be added: correct the parameter match")
	case len(at) > 1 && !w.all:
		return nil, at, fmt.Errorf("%s match, and only one line may match: make match more specific, "+
			"or set all to true", lineNumbers(at))
	}

	t = slices.Clone(t)

	for _, i := range at {
		t[i].text, err = editList(t[i].text, w.inList)
		if err != nil {
			return nil, at, fmt.Errorf("line %d: %w", i+1, err)
		}
	}

	return t, at, nil
}

var (
	assignment = regexp.MustCompile(`^\s*(?:export\s+)?[A-Z][A-Z0-9_]*=`)
	// assignedList matches the value of a shell variable: in double quotes, single quotes or none.
	assignedList = regexp.MustCompile(`^(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s"'\\;]*))(?:\s+#.*|\s*)$`)
	// plainList matches a line up to its comment.
	plainList = regexp.MustCompile(`^(.*?)(?:\s+#.*|\s*)$`)
	// listedWord matches a word and the white space before it. The word may contain spaces within double quotes.
	listedWord = regexp.MustCompile(`\s*((?:\\?"[^"]*"|\S)+)`)
)

// editList calls a function with the list of words in a line, and returns the line with the edited list. If the line
// assigns a shell variable, the list is the variable's value. Otherwise the list is the whole line, up to a trailing
// comment.
func editList(line string, edit func(list string) string) (string, error) {
	const maxLine = 8 << 10 // removing words takes quadratic time
	if len(line) > maxLine {
		return "", fmt.Errorf("the line is longer than %d bytes: manage the whole line", maxLine)
	}

	head := assignment.FindString(line)
	if head == "" {
		list := plainList.FindStringSubmatch(line)[1]
		return edit(list) + line[len(list):], nil
	}

	value := line[len(head):]

	match := assignedList.FindStringSubmatch(value)
	if match == nil {
		return "", errors.New("the line is not one variable with a value in one pair of quotes: simplify the line")
	}

	list := cmp.Or(match[1], match[2], match[3])
	edited := edit(list)

	switch {
	case edited == list:
		return line, nil
	case strings.HasPrefix(value, `"`), strings.HasPrefix(value, "'"):
		return head + value[:1] + edited + value[1+len(list):], nil
	default:
		return head + `"` + edited + `"` + value[len(list):], nil
	}
}

// inList adds, replaces or removes w in a list of words that are separated by spaces.
func (w word) inList(list string) string {
	var sameName [][]int

	for _, at := range listedWord.FindAllStringSubmatchIndex(list, -1) {
		found := list[at[2]:at[3]]

		switch {
		case found == w.text && !w.absent:
			return list
		case w.absent && (found == w.text || strings.HasPrefix(found, w.text+"=")):
			if at[0] == 0 { // the first word has no space before it, so remove the space after it
				return w.inList(list[:at[2]] + strings.TrimLeft(list[at[3]:], " \t"))
			}

			return w.inList(list[:at[0]] + list[at[1]:])
		case w.hasNameOf(found):
			sameName = append(sameName, at)
		}
	}

	switch {
	case w.absent:
		return list
	case len(sameName) == 1: // if the name occurs several times, it is repeatable, and w is appended instead
		return list[:sameName[0][2]] + w.text + list[sameName[0][3]:]
	case strings.TrimSpace(list) == "":
		return w.text
	default:
		return list + " " + w.text
	}
}

// onlyRepeatsWords reports whether the line after differs from before only by repeating words, as
// "quiet quiet" does from "quiet". Repeated numbers count as a real difference, because their
// meaning may depend on their position.
func onlyRepeatsWords(before, after string) bool {
	count := func(line string) map[string]int {
		counts := map[string]int{}
		for found := range strings.FieldsFuncSeq(line, func(r rune) bool { return strings.ContainsRune(" \t\"'", r) }) {
			counts[found]++
		}

		return counts
	}

	was := count(before)
	is := count(after)
	repeats := false

	for found, n := range is {
		isCopy := was[found] > 0 && n > was[found] && strings.ContainsFunc(found, unicode.IsLetter)
		if n != was[found] && !isCopy {
			return false
		}

		repeats = repeats || isCopy
	}

	return repeats && len(is) == len(was)
}
