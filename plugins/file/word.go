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

// repeatable matches the kernel arguments that can be given several times, up to the options of their value.
var repeatable = regexp.MustCompile(
	`^(console|hugepagesz|memmap|acpi_osi|nameserver|modprobe\.blacklist|systemd\.(mask|wants)` +
		`|rd\.(lvm\.[lv][vg]|(luks|md)\.uuid|driver\.blacklist))=[^,]*`)

// wordName returns what a word has in common with those that it replaces: usually the part before its value.
func wordName(text string) string {
	name, _, _ := strings.Cut(text, "=")
	return cmp.Or(repeatable.FindString(text), name)
}

// hasNameOf reports whether another word is a form of w.
func (w word) hasNameOf(other string) bool {
	return wordName(other) == wordName(w.text) || strings.HasPrefix(other, w.text+"=")
}

func (w word) declared() (name, value string) { return "word", w.text }

func (w word) edit(t text) (edited text, at []int, err error) {
	at = t.find(w.match.MatchString)

	switch {
	case len(at) == 0 && !w.absent:
		return nil, nil, errors.New("no line matches, so there is none to add the word to: correct match")
	case len(at) > 1 && !w.all:
		return nil, at, fmt.Errorf("%s match, and only one may: make match more exact, or set all to true", lineNumbers(at))
	}

	t = slices.Clone(t)

	for _, i := range at {
		t[i].text, err = editList(t[i].text, w.inList)
		if err != nil {
			return nil, at, fmt.Errorf("line %d %w", i+1, err)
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
	// listedWord matches a word, which may have spaces in quotes, and the space before it.
	listedWord = regexp.MustCompile(`\s*((?:\\?"[^"]*"|\S)+)`)
)

// editList edits the value of a shell variable, or else the whole line.
func editList(line string, edit func(list string) string) (string, error) {
	const maxLine = 8 << 10 // removing words takes quadratic time
	if len(line) > maxLine {
		return "", fmt.Errorf("is longer than %d bytes: manage the whole line", maxLine)
	}

	head := assignment.FindString(line)
	if head == "" {
		list := plainList.FindStringSubmatch(line)[1]
		return edit(list) + line[len(list):], nil
	}

	value := line[len(head):]

	match := assignedList.FindStringSubmatch(value)
	if match == nil {
		return "", errors.New("is not one variable with a value in one pair of quotes: simplify it")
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

// inList edits words that are separated by spaces.
func (w word) inList(list string) string {
	var sameName [][]int

	for _, at := range listedWord.FindAllStringSubmatchIndex(list, -1) {
		found := list[at[2]:at[3]]

		switch {
		case found == w.text && !w.absent:
			return list
		case w.absent && (found == w.text || strings.HasPrefix(found, w.text+"=")):
			if at[0] == 0 { // the next word takes its place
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
	case len(sameName) == 1: // a name that is there several times is a list itself
		return list[:sameName[0][2]] + w.text + list[sameName[0][3]:]
	case strings.TrimSpace(list) == "":
		return w.text
	default:
		return list + " " + w.text
	}
}

// onlyRepeatsWords reports whether a changed line has the same words as before, and more copies of some.
// A second number may mean something else than the first, so it is no copy.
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
