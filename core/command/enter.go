package command

import "fmt"

// EntryError reports that a command did not run because Keel could not enter its root or namespaces. It deliberately
// wraps no error. Otherwise a missing root would match fs.ErrNotExist, and callers would conclude that the command is
// not installed.
type EntryError struct {
	Into   string // a root or a namespace
	Reason string // the reason and advice
}

func (e *EntryError) Error() string {
	return fmt.Sprintf("enter %s: %s", e.Into, e.Reason)
}

// privileges is the advice if PID 1's namespaces cannot be entered.
const privileges = "run the pod as privileged and with hostPID, or use exec mode chroot"
