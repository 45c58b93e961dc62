package output

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Comparison collects and prints the results of keel diff.
type Comparison struct {
	Spec string
	Root string
	// Quiet suppresses all output, including JSON, if nothing was compared. Callers of diff
	// --spec rely on this.
	Quiet    bool
	fields   []*field
	texts    []sectionText
	itemized []itemized
	codes    []int // exit codes of failed documents
	errors   []string
	Warnings *WarningList
	// OnError is called for each document that could not be compared.
	OnError func(error)
}

// field is the JSON form of the result of comparing one field's declared and observed values.
type field struct {
	Field    string        `json:"field"`
	Section  string        `json:"section"`
	Status   drift.Verdict `json:"status"`
	Declared any           `json:"declared"`
	Observed any           `json:"observed"`
	Reason   string        `json:"reason"`
	Note     string        `json:"note"`
	Hint     string        `json:"hint,omitempty"`
	Kind     string        `json:"kind,omitempty"` // why the value is unknown, such as "permission"

	isItemized bool
}

// sectionText is the unified diff of one compared object. The field named fields says after how
// many field results the diff is printed.
type sectionText struct {
	Section string `json:"section"`
	Text    string `json:"text"`
	fields  int
}

// counts holds the number of fields per status.
type counts struct {
	Same        int `json:"same"`
	Drift       int `json:"drift"`
	Unknown     int `json:"unknown"`
	NotDeclared int `json:"not_declared"`
	NotCompared int `json:"not_compared"`
}

// comparisonDocument is the output of diff -o json.
type comparisonDocument struct {
	Spec       string        `json:"spec"`
	Root       string        `json:"root"`
	Fields     []*field      `json:"fields"`
	Texts      []sectionText `json:"texts,omitempty"`
	Counts     counts        `json:"counts"`
	Drift      bool          `json:"drift"`
	Incomplete bool          `json:"incomplete"`
	ExitCode   int           `json:"exit_code"`
	ExitName   string        `json:"exit_name"`
	Warnings   []string      `json:"warnings,omitempty"`

	Errors []string `json:"errors,omitempty"` // what could not be compared
}

// AddError records a document that could not be compared.
func (c *Comparison) AddError(err error) {
	c.addError(err, err)
}

// addError records an error and its exit code. If the cause is an unreadable or invalid document, the cause's own exit
// code is used. Otherwise the code is ExitIncomplete.
func (c *Comparison) addError(err, cause error) {
	code := report.ExitIncomplete

	if exit, ok := errors.AsType[*report.ExitError](cause); ok {
		if exit.Code == report.ExitUnreadable || exit.Code == report.ExitInvalid {
			code = exit.Code
		}
	}

	c.codes = append(c.codes, code)
	c.errors = append(c.errors, report.Lines(err)...)
	c.OnError(err)
}

// Add adds the results of comparing the fields of one target, such as a jail.
func (c *Comparison) Add(r drift.Result) {
	if r.Before == nil && r.Err != nil {
		err := r.Err
		if fault, ok := errors.AsType[*report.DocumentError](err); ok {
			err = report.Named(fault.Source, err)
		}

		c.addError(report.Named(r.Target, err), r.Err)
		return
	}

	for _, f := range r.Before {
		section := r.Target
		if len(f.Path) > 0 && f.Path.String() == section { // the target consists of this one field
			section = f.Path[0]
		}

		c.fields = append(c.fields, &field{
			Field:    fieldName(r.Target, f.Path),
			Section:  section,
			Status:   f.Verdict,
			Declared: f.Declared,
			Observed: f.Observed,
			Reason:   f.Reason,
			Note:     f.Note,
			Hint:     f.Hint,
			Kind:     f.Kind,
		})
	}
}

// fieldName returns the full name of a compared field, which is its path with the name of the target in front. If the
// path already begins with that name, the name is not repeated.
func fieldName(target string, path drift.Path) string {
	if len(path) > 0 && (path[0] == target || path.String() == target) {
		return path.String()
	}
	return strings.TrimSuffix(target+"."+path.String(), ".")
}

// AddText adds a text diff after the fields added so far.
func (c *Comparison) AddText(section, text string) {
	if text != "" {
		c.texts = append(c.texts, sectionText{Section: section, Text: text, fields: len(c.fields)})
	}
}

// counts returns the number of fields with each verdict.
func (c *Comparison) counts() counts {
	var n counts
	for _, f := range c.fields {
		switch f.Status {
		case drift.Same:
			n.Same++
		case drift.Drift:
			n.Drift++
		case drift.Unreadable:
			n.Unknown++
		case drift.NotDeclared:
			n.NotDeclared++
		case drift.NotCompared:
			n.NotCompared++
		}
	}

	return n
}

// code returns the exit code. If several apply, the order of precedence is: unreadable document, invalid document,
// drift, unknown values.
func (c *Comparison) code() int {
	codes := map[int]bool{}
	for _, code := range c.codes {
		codes[code] = true
	}

	n := c.counts()
	codes[report.ExitDrift] = n.Drift > 0
	codes[report.ExitIncomplete] = codes[report.ExitIncomplete] || n.Unknown > 0

	return FirstExitCode([]int{
		report.ExitUnreadable,
		report.ExitInvalid,
		report.ExitDrift,
		report.ExitIncomplete,
	}, codes)
}

// Print prints the findings in the given format. If the exit code is not 0, it returns the code as a
// [report.ExitError]. If no document could be compared, the text format prints nothing, because a summary would look
// like a result.
func (c *Comparison) Print(w io.Writer, form string) error {
	code := c.code()
	nothing := len(c.fields) == 0 && len(c.codes) > 0
	var err error

	switch {
	case nothing && (c.Quiet || form == FormatText):
	case form == FormatJUnit:
		err = c.junit(w)
	case form == FormatJSON:
		err = report.WriteJSON(w, c.document())
	default:
		err = c.text(w)
	}

	if err != nil || code == 0 {
		return err
	}

	return &report.ExitError{Code: code}
}

func (c *Comparison) document() comparisonDocument {
	n := c.counts()
	d := comparisonDocument{
		Spec:       c.Spec,
		Root:       c.Root,
		Fields:     c.fields,
		Texts:      c.texts,
		Counts:     n,
		Drift:      n.Drift > 0,
		Incomplete: n.Unknown > 0 || len(c.codes) > 0,
		Warnings:   c.Warnings.All(),
		ExitCode:   c.code(),
		ExitName:   exitName(c.code()),
		Errors:     c.errors,
	}

	if d.Fields == nil {
		d.Fields = []*field{}
	}

	return d
}

// text writes a line for each finding and a summary.
func (c *Comparison) text(w io.Writer) error {
	colors := map[drift.Verdict]report.Color{
		drift.Same:       report.Green,
		drift.Drift:      report.Red,
		drift.Unreadable: report.Yellow,
	}

	p := report.PainterFor(w)
	b := bufio.NewWriterSize(w, 32<<10) // Flush reports any error
	texts := c.texts

	n := c.counts()
	summary := c.printItemized(b, p, colors)

	if c.itemized == nil || slices.ContainsFunc(c.fields, func(f *field) bool { return !f.isItemized }) {
		summary = fmt.Sprintf("%d same, %d drift, %d unknown, %d not declared, %d not compared",
			n.Same, n.Drift, n.Unknown, n.NotDeclared, n.NotCompared)
	}

	for i, f := range c.fields {
		if f.isItemized {
			continue
		}

		status := p.Paint(colors[f.Status], string(f.Status))
		_, _ = b.WriteString(apidoc.Printable(f.Field) + ": " + status + " (" + apidoc.Printable(f.detail()) + ")\n")

		if len(texts) > 0 && texts[0].fields == i+1 {
			_, _ = b.WriteString(p.Diff(texts[0].Text))
			texts = texts[1:]
		}
	}

	state := "no drift"
	switch {
	case n.Drift > 0:
		state = "drift found"
	case n.Unknown > 0:
		state = "no drift, but declared fields could not be observed"
	case len(c.codes) > 0:
		state = "no drift, but not every document could be compared"
	}

	_, _ = fmt.Fprintf(b, "diff: %s; %s\n", summary, state)

	return b.Flush()
}

// detail returns the explanation that follows the status of a field: the declared and observed values, or the reason
// why they were not compared.
func (f field) detail() string {
	declared := drift.Text(f.Declared)
	if f.Status == drift.Same {
		return report.ShortDigests(declared)
	}

	observed := drift.Text(f.Observed)
	shortDeclared := report.ShortDigests(declared)
	shortObserved := report.ShortDigests(observed)

	// Use the short digests, unless that would make two different values look equal.
	if shortDeclared != shortObserved || declared == observed {
		declared = shortDeclared
		observed = shortObserved
	}

	var about string
	switch f.Status {
	case drift.Drift:
		about = fmt.Sprintf("declared %s, observed %s", declared, observed)
		for _, text := range []string{f.Note, f.Hint} {
			if text != "" {
				about += "; " + text
			}
		}
	case drift.Unreadable:
		about = fmt.Sprintf("declared %s; not inferred: %s", declared, f.Reason)
	case drift.NotDeclared:
		about = "observed " + observed
	case drift.NotCompared:
		about = f.Reason
	}

	return about
}
