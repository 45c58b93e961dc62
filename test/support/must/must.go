// Package must ends a test when one of its preparatory steps fails, such as writing a fixture.
//
// Use NoError where a testing.TB is at hand. Get and Do panic instead, so they also work inside an
// expression, in a goroutine and in TestMain. Check the behaviour under test with a plain if statement.
package must

import "testing"

// NoError stops the test if err is not nil.
func NoError(t testing.TB, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// Get returns value, and panics if err is not nil. It wraps a call that has two results, as in
// must.Get(os.ReadFile(name)).
func Get[T any](value T, err error) T {
	Do(err)

	return value
}

// Do panics if err is not nil.
func Do(err error) {
	if err != nil {
		panic(err)
	}
}
