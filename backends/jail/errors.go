package jail

import "fmt"

// A refusal wraps a sentinel error of package driver with a message for the operator.
type refusal struct {
	is   error
	text string
}

func refuse(is error, format string, args ...any) error {
	return &refusal{is, fmt.Sprintf(format, args...)}
}

func (r *refusal) Error() string { return r.text }

func (r *refusal) Unwrap() error { return r.is }
