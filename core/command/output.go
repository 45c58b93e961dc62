package command

import "bytes"

// A head is a writer that keeps the first bytes up to a limit, and discards the rest. When it discards data, it sets
// its over flag and calls its optional full callback.
type head struct {
	max  int
	full func()
	over bool
	kept bytes.Buffer
}

func (h *head) Write(p []byte) (int, error) {
	room := h.max - h.kept.Len()
	if len(p) <= room {
		return h.kept.Write(p)
	}

	h.kept.Write(p[:room])
	h.over = true
	if h.full != nil {
		h.full()
	}

	return len(p), nil
}

// A tail is a writer that keeps only the last bytes, up to a limit.
type tail struct {
	max  int
	kept []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.kept = append(t.kept, p...)
	if over := len(t.kept) - t.max; over > 0 {
		t.kept = append(t.kept[:0], t.kept[over:]...)
	}

	return len(p), nil
}
