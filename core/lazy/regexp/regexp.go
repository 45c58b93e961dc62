// Package regexp compiles a regular expression when it is first used. Import it instead of the standard package in a
// file that keeps expressions in package variables. Otherwise every command would compile all of them at its start.
//
// The names are those of the standard package, which has their documentation.
package regexp

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

// A Regexp is a regular expression that may not be compiled yet. It is safe for concurrent use.
type Regexp struct {
	compiled func() *regexp.Regexp
}

// MustCompile returns a Regexp whose methods panic if the expression is invalid. In a test, MustCompile itself
// panics, so that even an expression that no test uses is checked.
func MustCompile(expression string) *Regexp {
	r := &Regexp{sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })}

	// The product must not import package testing.
	if isTest := len(os.Args) > 0 && strings.HasSuffix(os.Args[0], ".test"); isTest {
		r.compiled()
	}

	return r
}

// Match reports whether b contains a match.
func (r *Regexp) Match(b []byte) bool {
	return r.compiled().Match(b)
}

// MatchString reports whether s contains a match.
func (r *Regexp) MatchString(s string) bool {
	return r.compiled().MatchString(s)
}

// Find returns the first match.
func (r *Regexp) Find(b []byte) []byte {
	return r.compiled().Find(b)
}

// FindString returns the first match.
func (r *Regexp) FindString(s string) string {
	return r.compiled().FindString(s)
}

// FindSubmatch returns the first match and its groups.
func (r *Regexp) FindSubmatch(b []byte) [][]byte {
	return r.compiled().FindSubmatch(b)
}

// FindStringSubmatch returns the first match and its groups.
func (r *Regexp) FindStringSubmatch(s string) []string {
	return r.compiled().FindStringSubmatch(s)
}

// FindAllString returns up to n matches, or all if n is negative.
func (r *Regexp) FindAllString(s string, n int) []string {
	return r.compiled().FindAllString(s, n)
}

// FindAllSubmatch is FindAllString with the groups of each match.
func (r *Regexp) FindAllSubmatch(b []byte, n int) [][][]byte {
	return r.compiled().FindAllSubmatch(b, n)
}

// FindAllStringSubmatch is FindAllString with the groups of each match.
func (r *Regexp) FindAllStringSubmatch(s string, n int) [][]string {
	return r.compiled().FindAllStringSubmatch(s, n)
}

// ReplaceAllString replaces each match with a template, in which $1 is the first group.
func (r *Regexp) ReplaceAllString(s, template string) string {
	return r.compiled().ReplaceAllString(s, template)
}

// ReplaceAllStringFunc replaces each match with the result of a function.
func (r *Regexp) ReplaceAllStringFunc(s string, replace func(string) string) string {
	return r.compiled().ReplaceAllStringFunc(s, replace)
}

// Split returns up to n texts between the matches, or all if n is negative.
func (r *Regexp) Split(s string, n int) []string {
	return r.compiled().Split(s, n)
}
