package file

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/structured"
)

// Keys and words share their lines and tables with others, and blocks have lines such as "}" in common. So
// restoring lines could break a file.

// reversal tells an undo which handler reverts a write of p, and which parts that concerns.
func (p filePart) reversal(params map[string]string) *host.Reversal {
	r := &host.Reversal{Handler: Line{}.Name(), Validator: params["validate"]}

	add := func(h handler.Handler, identity map[string]string) {
		maps.Copy(identity, pick(params, "path", "format", "match", "marker", "before", "after"))
		r.Handler = h.Name()
		r.Objects = append(r.Objects, identity)
	}

	switch part := p.part.(type) {
	case settings:
		for _, one := range part.list {
			add(Keys{}, map[string]string{"key": one.key.String()})
		}
	case *earlierKeys:
		for _, state := range part.states {
			add(Keys{}, pick(state, "key"))
		}
	case block:
		add(Block{}, map[string]string{})
	case word, earlierWords:
		add(Line{}, map[string]string{"word": cmp.Or(wordName(params["word"]), params["word"])})
	}

	return r
}

// capture returns the state of a part in its file. A missing file is empty.
func capture(h handler.Editor, req handler.Request) (handler.ObjectState, error) {
	content, err := req.Files.Read(req.Params["path"], maxText)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	state, err := h.PartIn(req.Params, content)
	if err != nil {
		return nil, &handler.ParamError{Key: req.Params["path"], Err: err}
	}

	return state, nil
}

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

// Capture implements handler.Restorer.
func (h Keys) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	return capture(h, req)
}

// WithPart implements handler.Editor.
func (Keys) WithPart(state handler.ObjectState, content []byte) ([]byte, error) {
	earlier := &earlierKeys{states: []handler.ObjectState{state}}
	content, err := partHandler(earlier.read).withPart(state, content)

	return content, cmp.Or(err, earlier.kept)
}

// PartIn implements handler.Editor.
func (Keys) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
	key, _, _ := structured.CutKey(cmp.Or(params["key"], params["set"], params["remove"]))
	format := cmp.Or(structured.Format(params["format"]), structured.FormatOf(params["path"]))

	content, err := format.Parse(text)
	if err != nil {
		return nil, err
	}

	state := pick(params, "path", "format", "validate")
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

// Restore implements handler.Restorer. It writes the file once.
func (Keys) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	earlier := &earlierKeys{states: states}
	err := partHandler(earlier.read).restore(ctx, c, states[0])

	return cmp.Or(err, earlier.kept)
}

// PreviewPrune implements handler.PrunePreviewer.
func (Keys) PreviewPrune(_ context.Context, req handler.Request, states []handler.ObjectState) (handler.Preview, error) {
	earlier := &earlierKeys{states: states}
	preview, err := partHandler(earlier.read).previewRestore(req, states[0])

	return preview, cmp.Or(err, earlier.kept)
}

// earlierKeys is the part that returns keys to their states.
type earlierKeys struct {
	settings
	states []handler.ObjectState
	kept   error // a *handler.KeptError for those that edit has left alone
}

func (e *earlierKeys) read(p *params) (filePart, error) {
	want := desired{absent: true} // a missing file stays so
	p.path(&want)
	p.validate(&want)

	e.format = cmp.Or(p.Format(), structured.FormatOf(want.path))

	return filePart{desired: want, part: e}, p.Err()
}

func (e *earlierKeys) edit(t text) (edited text, at []int, err error) {
	content := t.join()
	kept := &handler.KeptError{Reason: "Keel cannot write its earlier value"}

	for _, state := range e.states {
		next, err := e.restoreKey(content, state)
		if err != nil {
			kept.Only = append(kept.Only, "key "+state["key"]+" in "+state["path"])
			e.kept = kept

			continue
		}

		content = next
	}

	return split(content), nil, nil
}

func (e *earlierKeys) restoreKey(content []byte, state handler.ObjectState) ([]byte, error) {
	key, err := structured.ParseKey(state["key"])

	switch {
	case err != nil:
		return nil, err
	case state.Absent():
		return e.format.Remove(content, key)
	default:
		return e.format.SetSource(content, key, state["source"], state["value"])
	}
}

// previewRestore shows what restore would do.
func (read partHandler) previewRestore(req handler.Request, state handler.ObjectState) (handler.Preview, error) {
	req.Params = state

	p, err := read(&params{req.Values()})
	if err != nil {
		return handler.Preview{}, err
	}

	edit, err := p.load(req.Files)
	if err != nil {
		return handler.Preview{}, err
	}

	restored := edit.next
	if state.Absent() {
		restored = nil
	}

	if err := structured.CheckMerge(p.path, restored, edit.content, edit.next); err != nil {
		return handler.Preview{}, &handler.KeptError{Reason: err.Error()}
	}

	onlyRemoves := state["word"] != "" && state["words"] == ""
	if !onlyRemoves && accounts.Grants(p.path, string(edit.content), string(edit.next)) {
		return handler.Preview{}, &handler.KeptError{Reason: handler.WouldGrant}
	}

	return handler.Preview{Texts: partTexts(req, p), Effects: p.effects(req.Files)}, nil
}

// restore returns a part to a state, unless that lets someone in.
func (read partHandler) restore(ctx context.Context, c handler.Call, state handler.ObjectState) error {
	if _, err := read.previewRestore(c.Request, state); err != nil {
		return err
	}

	c.Params = state

	_, err := read.Ensure(ctx, c)
	return err
}

// Capture implements handler.Restorer.
func (h Block) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	return capture(h, req)
}

// WithPart implements handler.Editor.
func (h Block) WithPart(state handler.ObjectState, content []byte) ([]byte, error) {
	return h.withPart(state, content)
}

// PartIn implements handler.Editor.
func (h Block) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
	state := pick(params, "path", "marker", "validate", "before", "after")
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

// Restore implements handler.Restorer.
func (h Block) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	return h.restore(ctx, c, states[0])
}

// PreviewPrune implements handler.PrunePreviewer.
func (h Block) PreviewPrune(_ context.Context, req handler.Request, states []handler.ObjectState) (handler.Preview, error) {
	return h.previewRestore(req, states[0])
}

// Capture implements handler.Restorer.
func (h Line) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	if req.Params["word"] == "" {
		return nil, nil
	}

	return capture(h, req)
}

// WithPart implements handler.Editor, for a word.
func (Line) WithPart(state handler.ObjectState, content []byte) ([]byte, error) {
	return partHandler(readEarlierWords).withPart(state, content)
}

// PartIn implements handler.Editor, for a word. Its "words" has a line for each line that matches, with
// the words of the same name. If all are equal it has one, which stands for any number of lines.
func (h Line) PartIn(params map[string]string, text []byte) (handler.ObjectState, error) {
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

	state := pick(params, "path", "match", "validate", "word")
	state["words"] = strings.Join(lists, "\n")

	return state, nil
}

// Restore implements handler.Restorer.
func (Line) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	return partHandler(readEarlierWords).restore(ctx, c, states[0])
}

// PreviewPrune implements handler.PrunePreviewer.
func (Line) PreviewPrune(_ context.Context, req handler.Request, states []handler.ObjectState) (handler.Preview, error) {
	return partHandler(readEarlierWords).previewRestore(req, states[0])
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
