package template

import (
	"fmt"
	"math"
	"strings"
)

// A budget bounds the time and the memory that the templates of one NodeConfig take together.
type budget struct {
	steps int // actions so far
	work  int // bytes so far
}

// count counts actions.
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

// spend charges n bytes against maxWork.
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

// result enforces the size limits on a function's result.
func (b *budget) result(function, s string) (string, error) {
	if len(s) > MaxOutput {
		return "", tooLong(function)
	}
	return s, b.spend(len(s))
}

// add is saturating addition of non-negative numbers.
func add(a, b int) int { return a + min(b, math.MaxInt-a) }

// times is saturating multiplication.
func times(a, b int) int {
	if a > 0 && b > math.MaxInt/a {
		return math.MaxInt
	}
	return a * b
}

// A writer receives the output of a template and rejects more than MaxOutput.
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
	return &funcError{function: function, text: fmt.Sprintf("gives more than %d MiB", MaxOutput>>20), safe: true}
}
