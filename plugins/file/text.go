package file

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// A text is a file as lines. Joined, they are the file byte for byte.
type text []textLine

type textLine struct {
	text string
	end  string // "\n", "\r\n", or "" for a last line without one
}

func split(content []byte) (t text) {
	for line := range strings.Lines(string(content)) {
		end := ""
		if strings.HasSuffix(line, "\r\n") {
			end = "\r\n"
		} else if strings.HasSuffix(line, "\n") {
			end = "\n"
		}

		t = append(t, textLine{strings.TrimSuffix(line, end), end})
	}

	return t
}

func (t text) join() []byte {
	size := 0
	for _, l := range t {
		size += len(l.text) + len(l.end)
	}

	b := bytes.NewBuffer(make([]byte, 0, size))
	for _, l := range t {
		b.WriteString(l.text)
		b.WriteString(l.end)
	}

	return b.Bytes()
}

// lines returns new lines with the same line ending as the first line of t.
func (t text) lines(texts ...string) text {
	end := "\n"
	if len(t) > 0 {
		endsInCR := t[0].end == "" && strings.HasSuffix(t[0].text, "\r")
		if t[0].end == "\r\n" || endsInCR {
			end = "\r\n"
		}
	}

	fresh := make(text, len(texts))
	for i, line := range texts {
		fresh[i] = textLine{line, end}
	}

	return fresh
}

// insert returns t with more lines before line i. If t ends without a newline, so does
// the result, so that cut restores every byte.
func (t text) insert(i int, texts ...string) text {
	fresh := t.lines(texts...)
	t = slices.Clone(t)
	last := len(t) - 1

	followsUnterminatedLine := i > last && last >= 0 && t[last].end == ""
	if followsUnterminatedLine {
		t[last].end = fresh[0].end
		if strings.HasSuffix(t[last].text, "\r") {
			t[last].end = "\r\n" // with "\n" alone the "\r" would become a part of the end
		}

		fresh[len(fresh)-1].end = ""
	}

	return slices.Insert(t, i, fresh...)
}

// cut returns t without the lines i to j-1. If t ends without a newline, so does the
// result.
func (t text) cut(i, j int) text {
	end := t[j-1].end
	t = slices.Delete(slices.Clone(t), i, j)
	if i > 0 && end == "" {
		t[i-1].end = ""
	}

	return t
}

// without returns t without the lines at the sorted indexes, with the same ending as cut.
func (t text) without(at []int) text {
	kept := make(text, 0, len(t))
	for i, l := range t {
		_, drop := slices.BinarySearch(at, i)
		if !drop {
			kept = append(kept, l)
		} else if l.end == "" && len(kept) > 0 {
			kept[len(kept)-1].end = ""
		}
	}

	return kept
}

// find returns the indexes of the lines that match.
func (t text) find(match func(line string) bool) (at []int) {
	for i, l := range t {
		if match(l.text) {
			at = append(at, i)
		}
	}

	return at
}

// lineNumbers lists line numbers, counted from 1.
func lineNumbers(at []int) string {
	if len(at) == 1 {
		return fmt.Sprintf("line %d", at[0]+1)
	}

	list := make([]string, len(at))
	for i, n := range at {
		list[i] = fmt.Sprint(n + 1)
	}

	return "lines " + handler.Listed(list)
}
