package document

// Merged returns a copy of v with the merge keys (<<) resolved, so that no mapping contains a key twice. A key that is
// written in the mapping itself overrides a merged key. If several merged mappings contain a key, the first mapping
// wins. The returned problems include repeated keys, keys that are not scalars, and unknown tags.
func (v *Value) Merged() (*Value, Problems) {
	m := merger{}
	return m.value(v, nil), m.problems
}

type merger struct{ problems Problems }

func (m *merger) fail(v *Value, code Code, path Path, reason string) {
	m.problems = append(m.problems, Problem{
		Code:   code,
		Path:   path,
		Line:   v.Line,
		Column: v.Column,
		Reason: reason,
	})
}

func (m *merger) value(v *Value, path Path) *Value {
	made := *v
	switch v.Kind {
	case List:
		made.Items = nil
		for i, item := range v.Items {
			made.Items = append(made.Items, m.value(item, path.Item(i)))
		}
	case Mapping:
		made.Entries = m.entries(v, path)
	default:
		if _, ok := v.Scalar(); !ok {
			// The message does not show the tag, which may really be an unquoted password that begins with "!".
			m.fail(v, WrongType, path, "is not a valid value of its tag; put a value that begins with ! in quotes")
		}

		return v
	}

	standardTags := map[Kind]string{List: "!!seq", Mapping: "!!map"}
	if v.Tag != standardTags[v.Kind] {
		m.fail(v, WrongType, path, "has an unknown tag; remove the YAML tag, which begins with !")
	}

	return &made
}

func (m *merger) entries(v *Value, path Path) (entries []Entry) {
	taken := map[string]bool{}
	eachKey(v, path, m.fail, func(k, _ *Value) { taken[k.Text] = true })

	eachKey(v, path, nil, func(k, value *Value) {
		if k.Tag != "!!merge" {
			entries = append(entries, Entry{k, m.value(value, path.Key(k.Text))})
			return
		}

		sources := []*Value{value}
		if value.Kind == List {
			sources = value.Items
		}

		for _, source := range sources {
			if source.Kind != Mapping {
				m.fail(k, WrongType, path, "the value of the merge key << must be a mapping or a list of mappings")
				continue
			}

			for _, e := range m.entries(source, path) {
				if !taken[e.Key.Text] {
					taken[e.Key.Text] = true
					entries = append(entries, e)
				}
			}
		}
	})

	return entries
}
