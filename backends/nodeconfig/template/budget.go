package template

import (
	"fmt"
	"math"
	"strings"
)

// A budget limits the time and the memory that all templates of one NodeConfig use together.
type budget struct {
	steps int // the number of actions executed so far
	work  int // the number of bytes processed so far
}

// count adds executed template actions to the total, and fails once the total exceeds maxSteps. It returns an empty
// string, so that templates can call it without producing output.
func (b *budget) count(n int) (string, error) {
	b.steps += n
	if b.steps > maxSteps {
		return "", &funcError{
			text: fmt.Sprintf("the templates of this NodeConfig run more than %d actions", maxSteps),
			safe: true,
		}
	}

	return "", nil
}

// spend adds processed bytes to the total, and fails once the total exceeds maxWork.
func (b *budget) spend(n int) error {
	b.work = add(b.work, n)
	if b.work > maxWork {
		return &funcError{
			text: fmt.Sprintf("the templates of this NodeConfig handle more than %d MiB", maxWork>>20),
			safe: true,
		}
	}

	return nil
}

// result returns a function's result s after charging it to the budget. It fails if s is longer than MaxOutput, or the
// budget is used up.
func (b *budget) result(function, s string) (string, error) {
	if len(s) > MaxOutput {
		return "", tooLong(function)
	}
	return s, b.spend(len(s))
}

// add returns the sum of two non-negative numbers, or math.MaxInt if the sum would overflow.
func add(a, b int) int { return a + min(b, math.MaxInt-a) }

// times returns the product of two non-negative numbers, or math.MaxInt if the product would overflow.
func times(a, b int) int {
	if a > 0 && b > math.MaxInt/a {
		return math.MaxInt
	}
	return a * b
}

// A writer collects the output of a template. It fails if the output exceeds MaxOutput bytes, or the budget is used up.
type writer struct {
	budget *budget
	text   strings.Builder
}

func (w *writer) Write(p []byte) (int, error) {
	if w.text.Len()+len(p) > MaxOutput {
		return 0, tooLong("")
	}

	if err := w.budget.spend(len(p)); err != nil {
		return 0, err
	}

	return w.text.Write(p)
}

func tooLong(function string) error {
	return &funcError{function: function, text: fmt.Sprintf("produces more than %d MiB", MaxOutput>>20), safe: true}
}
