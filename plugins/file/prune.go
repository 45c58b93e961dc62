package file

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/structured"
)

// Keys and words share their lines and tables with others, and blocks have lines such as "}" in common. So
// restoring lines could break a file.

// Capture implements handler.Restorer.
func (Keys) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	params := req.Params
	key, _, _ := structured.CutKey(cmp.Or(params["key"], params["set"], params["remove"]))

	text, err := req.Files.Read(params["path"], maxText)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	content, err := cmp.Or(structured.Format(params["format"]), structured.FormatOf(params["path"])).Parse(text)
	if err != nil {
		return nil, &handler.ParamError{Key: params["path"], Err: err}
	}

	state := pick(params, "path", "format", "validate")
	state["key"] = key.String()

	value, exists := content.Get(key)
	if exists {
		state["value"] = structured.Literal(value)
	} else {
		state["ensure"] = "absent"
	}

	return state, nil
}

// Restore implements handler.Restorer. It writes the file once.
func (h Keys) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	var set, remove, kept []string

	for _, state := range states {
		value := state["value"]
		parsed, err := structured.ParseValue(value)

		switch {
		case state.Absent(), value == "null", value == "{}": // Keel writes no empty value
			remove = append(remove, state["key"])
		case err != nil || structured.Literal(parsed) != value:
			kept = append(kept, "key "+state["key"]+" in "+state["path"])
		default:
			set = append(set, state["key"]+" = "+value)
		}
	}

	c.Params = pick(states[0], "path", "format", "validate")
	c.Params["set"] = strings.Join(set, "\n")
	c.Params["remove"] = strings.Join(remove, "\n")

	if len(kept) < len(states) {
		if _, err := h.Ensure(ctx, c); err != nil {
			return err
		}
	}

	if len(kept) > 0 {
		return &handler.KeptError{Only: kept, Reason: "Keel cannot write its earlier value"}
	}

	return nil
}

// Capture implements handler.Restorer.
func (Block) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	state := pick(req.Params, "path", "marker", "validate", "before", "after")
	state["ensure"] = "absent"

	p, err := readBlock(&params{&handler.Values{Params: state}})
	if err != nil {
		return nil, err
	}

	t, err := readText(req, p.path)
	if err != nil {
		return nil, err
	}

	_, at, err := p.edit(t)

	switch {
	case err != nil:
		state["markers"] = "broken" // equals no state that Keel leaves
	case len(at) > 0:
		delete(state, "ensure")

		var content strings.Builder
		for _, l := range t[at[0]+1 : at[1]] {
			content.WriteString(l.text + "\n")
		}

		state["content"] = content.String()
	}

	return state, nil
}

// Restore implements handler.Restorer.
func (h Block) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	c.Params = states[0]

	_, err := h.Ensure(ctx, c)
	return err
}

// Capture implements handler.Restorer, for a word. Its "words" has a line for each line that matches, with
// the words of the same name. If all are equal it has one, which stands for any number of lines.
func (Line) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	if req.Params["word"] == "" {
		return nil, nil
	}

	p, err := readLine(&params{req.Values()})
	if err != nil {
		return nil, err
	}

	t, err := readText(req, p.path)
	if err != nil {
		return nil, err
	}

	w := p.part.(word)

	var lists []string
	for _, i := range t.find(w.match.MatchString) {
		lists = append(lists, strings.Join(w.withSameName(t[i].text), "\x00"))
	}

	if distinct := slices.Compact(slices.Clone(lists)); len(distinct) == 1 {
		lists = distinct
	}

	state := pick(req.Params, "path", "match", "validate", "word")
	state["words"] = strings.Join(lists, "\n")

	return state, nil
}

// Restore implements handler.Restorer.
func (Line) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	c.Params = states[0]

	_, err := partHandler(readEarlierWords).Ensure(ctx, c)
	return err
}

// earlierWords is the part that returns the words of one name to a state.
type earlierWords struct {
	word
	lists []string
}

func readEarlierWords(p *params) (filePart, error) {
	part, err := readLine(p)
	if err != nil {
		return part, err
	}

	part.part = earlierWords{word: part.part.(word), lists: strings.Split(p.Params["words"], "\n")}
	part.absent = true // a missing file stays so

	return part, nil
}

func (e earlierWords) edit(t text) (edited text, at []int, err error) {
	at = t.find(e.match.MatchString)
	if len(e.lists) > 1 && len(e.lists) != len(at) {
		return nil, at, &handler.KeptError{Reason: "its lines had different words, and other lines match now"}
	}

	t = slices.Clone(t)

	for n, i := range at {
		earlier := strings.FieldsFunc(e.lists[n%len(e.lists)], func(r rune) bool { return r == 0 })

		t[i].text, err = editList(t[i].text, func(list string) string {
			return e.replaceSameName(list, earlier)
		})
		if err != nil {
			return nil, at, fmt.Errorf("line %d %w", i+1, err)
		}
	}

	return t, at, nil
}

// replaceSameName puts other words in the places of those with the name of w. The remaining ones come last.
func (w word) replaceSameName(list string, others []string) string {
	edited := listedWord.ReplaceAllStringFunc(list, func(spaced string) string {
		found := strings.TrimLeft(spaced, " \t")
		if wordName(found) != wordName(w.text) {
			return spaced
		}
		if len(others) == 0 {
			return ""
		}

		next := others[0]
		others = others[1:]

		return strings.TrimSuffix(spaced, found) + next
	})

	edited = strings.Join(append([]string{edited}, others...), " ")
	indentation := strings.TrimSuffix(list, strings.TrimLeft(list, " \t"))

	return indentation + strings.TrimLeft(edited, " \t")
}

// withSameName returns the words of a line that have the name of w.
func (w word) withSameName(line string) (found []string) {
	// A line without a list has none.
	_, _ = editList(line, func(list string) string {
		for _, match := range listedWord.FindAllStringSubmatch(list, -1) {
			if wordName(match[1]) == wordName(w.text) {
				found = append(found, match[1])
			}
		}

		return list
	})

	return found
}

// Check implements handler.LineEditor.
func (Line) Check(ctx context.Context, c handler.Call, validator, path string) error {
	return desired{validate: strings.Fields(validator)}.check(ctx, c, path)
}

// Overlaps implements handler.LineEditor. A claim does not say whether it has a line or an expression.
func (Line) Overlaps(req handler.Request, own, other handler.Claim, lines []string) (bool, error) {
	t, err := readText(req, own.In)
	if err != nil {
		return false, err
	}

	if other.Kind == kindLine {
		pattern := other.Name
		isLiteral := slices.ContainsFunc(t, func(l textLine) bool { return l.text == pattern })
		matches := !isLiteral && slices.ContainsFunc(lines, matcher(pattern))

		return matches || slices.Contains(lines, pattern), nil
	}

	ownName, ownPattern, _ := strings.Cut(own.Name, " in ")
	name, pattern, _ := strings.Cut(other.Name, " in ")

	if own.Kind != kindWord || other.Kind != kindWord || name != ownName {
		return false, nil
	}

	matchesOther := func(i int) bool { return matcher(pattern)(t[i].text) }

	return slices.ContainsFunc(t.find(matcher(ownPattern)), matchesOther), nil
}

// matcher returns a function that matches no line if the pattern is invalid.
func matcher(pattern string) func(line string) bool {
	r, err := regexp.Compile(pattern)
	return func(line string) bool { return err == nil && r.MatchString(line) }
}

// readText returns the lines of a file. A missing one has none.
func readText(req handler.Request, file string) (text, error) {
	content, err := req.Files.Read(file, maxText)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	return split(content), nil
}

// pick returns those of the named parameters that are set.
func pick(params map[string]string, names ...string) map[string]string {
	picked := map[string]string{}

	for _, name := range names {
		if value, ok := params[name]; ok {
			picked[name] = value
		}
	}

	return picked
}
