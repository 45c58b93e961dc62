package file

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/structured"
)

// Keys and words share their lines and tables with others, so restoring lines could break a file.

// Snapshot implements handler.Restorer.
func (Keys) Snapshot(_ context.Context, req handler.Request) (handler.Snapshot, error) {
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

	snapshot := pick(params, "path", "format", "validate")
	snapshot["key"] = key.String()

	if value, exists := content.Get(key); exists {
		snapshot["value"] = structured.Literal(value)
	} else {
		snapshot["ensure"] = "absent"
	}

	return snapshot, nil
}

// Restore implements handler.Restorer. It writes the file once.
func (h Keys) Restore(ctx context.Context, c handler.Call, snapshots []handler.Snapshot) error {
	var set, remove []string

	for _, snapshot := range snapshots {
		if snapshot.Absent() {
			remove = append(remove, snapshot["key"])
		} else {
			set = append(set, snapshot["key"]+" = "+snapshot["value"])
		}
	}

	c.Params = pick(snapshots[0], "path", "format", "validate")
	c.Params["set"] = strings.Join(set, "\n")
	c.Params["remove"] = strings.Join(remove, "\n")

	_, err := h.Ensure(ctx, c)
	return err
}

// Snapshot implements handler.Restorer, for a word.
func (Line) Snapshot(_ context.Context, req handler.Request) (handler.Snapshot, error) {
	if req.Params["word"] == "" {
		return nil, nil
	}

	p, err := readLine(&params{req.Values()})
	if err != nil {
		return nil, err
	}

	content, err := req.Files.Read(p.path, maxText)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	w := p.part.(word)
	found := w.withSameName(split(content))
	snapshot := pick(req.Params, "path", "match", "all", "validate", "word")

	switch {
	case slices.Contains(found, w.text):
	case len(found) == 1:
		snapshot["word"] = found[0]
	case len(found) == 0:
		snapshot["word"] = wordName(w.text) // stands for any value
		snapshot["ensure"] = "absent"
	default:
		snapshot["ensure"] = "absent"
	}

	return snapshot, nil
}

// Restore implements handler.Restorer.
func (h Line) Restore(ctx context.Context, c handler.Call, snapshots []handler.Snapshot) error {
	c.Params = snapshots[0]

	if h.Validate(c.Params) != nil {
		return &handler.KeptError{Reason: "its earlier value has quotes or variables"}
	}

	_, err := h.Ensure(ctx, c)
	return err
}

// withSameName returns the words that have the name of w, in the first line that matches.
func (w word) withSameName(t text) (found []string) {
	at := t.find(w.match.MatchString)
	if len(at) == 0 {
		return nil
	}

	list := t[at[0]].text
	if head := assignment.FindString(list); head == "" {
		list = plainList.FindStringSubmatch(list)[1]
	} else if match := assignedList.FindStringSubmatch(list[len(head):]); match != nil {
		list = cmp.Or(match[1], match[2], match[3])
	}

	for _, match := range listedWord.FindAllStringSubmatch(list, -1) {
		if wordName(match[1]) == wordName(w.text) {
			found = append(found, match[1])
		}
	}

	return found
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
