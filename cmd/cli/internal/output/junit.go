package output

import (
	"encoding/xml"
	"fmt"
	"io"

	"github.com/tlspu/keel/core/drift"
)

// testSuite is a comparison in JUnit's XML format, which CI systems show as a table.
type testSuite struct {
	XMLName  xml.Name   `xml:"testsuite"`
	Name     string     `xml:"name,attr"`
	Tests    int        `xml:"tests,attr"`
	Failures int        `xml:"failures,attr"`
	Errors   int        `xml:"errors,attr"`
	Skipped  int        `xml:"skipped,attr"`
	Cases    []testCase `xml:"testcase"`
}

type testCase struct {
	Class   string   `xml:"classname,attr"`
	Name    string   `xml:"name,attr"`
	Failure *outcome `xml:"failure"`
	Error   *outcome `xml:"error"`
	Skipped *outcome `xml:"skipped"`
}

type outcome struct {
	Message string `xml:"message,attr"`
	Type    string `xml:"type,attr,omitempty"`
}

// junit prints the comparison as JUnit XML, with one test case for each field. Drift is a failure, and an unknown value
// is an error.
func (c *Comparison) junit(w io.Writer) error {
	n := c.counts()
	suite := testSuite{
		Name:     "keel diff " + c.Spec,
		Tests:    len(c.fields) + len(c.errors),
		Failures: n.Drift,
		Errors:   n.Unknown + len(c.errors),
		Skipped:  n.NotDeclared + n.NotCompared,
	}
	for _, f := range c.fields {
		test := testCase{Class: f.Section, Name: f.Field}
		why := &outcome{Message: f.detail(), Type: f.Kind}
		switch f.Status {
		case drift.Same:
		case drift.Drift:
			test.Failure = why
		case drift.Unreadable:
			test.Error = why
		default:
			test.Skipped = why
		}

		suite.Cases = append(suite.Cases, test)
	}

	for _, err := range c.errors {
		suite.Cases = append(suite.Cases, testCase{Class: "documents", Name: c.Spec, Error: &outcome{Message: err}})
	}

	text, err := xml.MarshalIndent(suite, "", "  ")
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(w, "%s%s\n", xml.Header, text)
	return err
}
