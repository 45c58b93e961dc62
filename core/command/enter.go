package command

import "fmt"

// EntryError reports that a command did not run because Keel could not enter its root.
// It wraps no error: a file missing on the way in does not mean that the command is
// missing.
type EntryError struct {
	Into   string // a root or a namespace
	Reason string // the reason and advice
}

func (e *EntryError) Error() string {
	return fmt.Sprintf("enter %s: %s", e.Into, e.Reason)
}

// privileges is the advice if PID 1's namespaces cannot be entered.
const privileges = "give the pod hostPID and privileged, or use exec mode chroot"
