// Package ui serves the read-only web page of keel ui. A backend describes its fleet as
// tables, and this package sorts, filters, paginates and renders them.
package ui

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// pageSize is the number of rows that a table shows at once.
const pageSize = 50

// State is the health of a cell. Greater values are worse.
type State uint8

// The states. The zero value marks a plain cell.
const (
	OK State = iota + 1
	Pending
	Failed
)

// String returns the CSS class.
func (s State) String() string {
	return [...]string{"plain", "ok", "pending", "failed"}[s]
}

// A Table is one section of the page. All its text is escaped when it is rendered.
type Table struct {
	Title   string
	Columns []string
	// GridFrom, unless it is 0, is the first of the columns that show only a symbol for their
	// State. Their Text becomes a tooltip.
	GridFrom int
	Rows     []Row
}

// A Row has one cell for each column.
type Row struct {
	Cells []Cell
	// Keywords is text that the filter matches in addition to the cells, such as labels.
	Keywords string
}

// A Cell is one value.
type Cell struct {
	Text  string
	State State
	Bar   *Bar
}

// A Bar shows Value as a share of Max.
type Bar struct {
	Value int64
	Max   int64
}

func (r Row) state() (worst State) {
	for _, c := range r.Cells {
		worst = max(worst, c.State)
	}
	return worst
}

// IsGrid reports whether a column shows symbols.
func (t Table) IsGrid(column int) bool { return t.GridFrom > 0 && column >= t.GridFrom }

// matches reports whether the row contains all words, which must be in lower case. A symbol
// stands for the name of its column.
func (t Table) matches(r Row, words []string) bool {
	if len(words) == 0 {
		return true
	}

	texts := []string{r.Keywords}
	for i, c := range r.Cells {
		texts = append(texts, c.Text)
		if t.IsGrid(i) && c.State != 0 {
			texts = append(texts, t.Columns[i])
		}
	}

	text := strings.ToLower(strings.Join(texts, " "))
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
}

// section is the part of a Table that one request shows.
type section struct {
	Table
	ID string

	Total   int // regardless of the filter, like Failed and Pending
	Failed  int
	Pending int

	First   int // row number, from 1
	Last    int
	Matched int

	Previous string // relative URL, like Next
	Next     string
}

// newSection applies the query parameters q, problems, and the page number under the table's ID.
func newSection(t Table, query url.Values) section {
	s := section{Table: t, ID: strings.ToLower(t.Title), Total: len(t.Rows)}
	words := strings.Fields(strings.ToLower(query.Get("q")))
	var byState [Failed + 1][]Row
	var counts [Failed + 1]int

	for _, r := range t.Rows {
		state := cmp.Or(r.state(), OK)
		counts[state]++

		hidden := state == OK && query.Has("problems")
		if !hidden && t.matches(r, words) {
			byState[state] = append(byState[state], r)
		}
	}

	rows := slices.Concat(byState[Failed], byState[Pending], byState[OK])
	s.Failed = counts[Failed]
	s.Pending = counts[Pending]
	s.Matched = len(rows)

	pages := (len(rows) + pageSize - 1) / pageSize
	page, _ := strconv.Atoi(query.Get(s.ID)) // anything else is the first page
	page = max(1, min(page, pages))

	link := func(page int) string {
		if page < 1 || page > pages {
			return ""
		}

		next := maps.Clone(query)
		next.Set(s.ID, strconv.Itoa(page))
		return "?" + next.Encode() + "#" + s.ID
	}

	s.First = (page-1)*pageSize + 1
	s.Last = min(page*pageSize, len(rows))
	s.Previous = link(page - 1)
	s.Next = link(page + 1)
	s.Rows = rows[s.First-1 : s.Last]

	return s
}
