package file

import (
	"cmp"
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

// reversal tells an undo which handler reverts a write of p, and which parts that concerns.
func (p filePart) reversal(params map[string]string) *host.Reversal {
	r := &host.Reversal{Handler: Line{}.Name(), Validator: params["validate"]}

	add := func(h handler.Handler, part map[string]string) {
		r.Handler = h.Name()
		r.Objects = append(r.Objects, identify(part))
	}

	switch part := p.part.(type) {
	case settings:
		for _, one := range part.list {
			add(Keys{}, handler.Replace(params, map[string]string{"key": one.key.String()}))
		}
	case block:
		add(Block{}, params)
	case word:
		add(Line{}, params)
	}

	return r
}

func identify(part map[string]string) map[string]string {
	identity := pick(part, "path", "format", "key", "match", "marker", "before", "after")
	if word := part["word"]; word != "" {
		identity["word"] = cmp.Or(wordName(word), word)
	}

	return identity
}

// Identify implements handler.Editor.
func (partHandler) Identify(state handler.ObjectState) map[string]string { return identify(state) }

// Identify implements handler.Editor.
func (Keys) Identify(state handler.ObjectState) map[string]string { return identify(state) }

// readState returns the part that a state describes. Errors quote none of its values.
func (read partHandler) readState(state map[string]string) (filePart, error) {
	return read(&params{&handler.Values{Params: state, Sensitive: true}})
}

func (read partHandler) withPart(state handler.ObjectState, content []byte) ([]byte, error) {
	p, err := read.readState(state)
	if err != nil {
		return nil, err
	}

	edited, _, err := p.edit(split(content))

	return edited.join(), err
}

// WithPart implements handler.Editor.
func (Keys) WithPart(state handler.ObjectState, content []byte) (_ []byte, err error) {
	key, format := keyOf(state)

	if state.Absent() {
		content, err = format.Remove(content, key)
	} else {
		content, err = format.SetSource(content, key, state["source"], state["value"])
	}

	if err != nil { // it may quote the value
		return nil, &handler.KeptError{Reason: "Keel cannot write its earlier value"}
	}

	return content, nil
}

func keyOf(part map[string]string) (structured.Key, structured.Format) {
	key, _, _ := structured.CutKey(cmp.Or(part["key"], part["set"], part["remove"]))

	return key, cmp.Or(structured.Format(part["format"]), structured.FormatOf(part["path"]))
}

// PartIn implements handler.Editor.
func (Keys) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
	key, format := keyOf(params)

	content, err := format.Parse(text)
	if err != nil {
		return nil, err
	}

	state := pick(params, "path", "format")
	state["key"] = key.String()

	value, exists := content.Get(key)
	if exists {
		state["value"] = structured.Literal(value)
	} else {
		state["ensure"] = "absent"
	}

	// How a key that Keel has added is written makes no difference.
	if source, ok := format.Source(text, key); ok && !handler.ObjectState(params).Absent() {
		state["source"] = source
	}

	return state, nil
}

// WithPart implements handler.Editor.
func (h Block) WithPart(state handler.ObjectState, content []byte) ([]byte, error) {
	return h.withPart(state, content)
}

// PartIn implements handler.Editor.
func (h Block) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
	state := pick(params, "path", "marker", "before", "after")
	state["ensure"] = "absent"

	p, err := h.readState(state)
	if err != nil {
		return nil, err
	}

	t := split(text)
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

// WithPart implements handler.Editor, for a word.
func (Line) WithPart(state handler.ObjectState, content []byte) ([]byte, error) {
	return partHandler(readEarlierWords).withPart(state, content)
}

// PartIn implements handler.Editor, for a word. Its "words" has a line for each line that matches, with
// the words of the same name. If all are equal it has one, which stands for any number of lines.
func (h Line) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
	if params["word"] == "" {
		return nil, nil
	}

	p, err := h.readState(params)
	if err != nil {
		return nil, err
	}

	t := split(text)
	w := p.part.(word)

	var lists []string
	for _, i := range t.find(w.match.MatchString) {
		lists = append(lists, strings.Join(w.withSameName(t[i].text), "\x00"))
	}

	if distinct := slices.Compact(slices.Clone(lists)); len(distinct) == 1 {
		lists = distinct
	}

	state := pick(params, "path", "match", "word")
	state["words"] = strings.Join(lists, "\n")

	if state["words"] == "" {
		state["ensure"] = "absent"
	}

	return state, nil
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
		if !w.hasNameOf(found) {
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
			if w.hasNameOf(match[1]) {
				found = append(found, match[1])
			}
		}

		return list
	})

	return found
}

// Overlaps implements handler.Editor. A key has only one spelling, so no other claim covers it.
func (Keys) Overlaps(handler.Request, handler.Claim, handler.Claim, []string) (bool, error) {
	return false, nil
}

// Overlaps implements handler.Editor. A block has only one marker, so no other claim covers it.
func (Block) Overlaps(handler.Request, handler.Claim, handler.Claim, []string) (bool, error) {
	return false, nil
}

// Overlaps implements handler.Editor. A claim does not say whether it has a line or an expression.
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
