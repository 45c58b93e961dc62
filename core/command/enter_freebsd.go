package command

// canEnter reports whether this system has namespaces.
const canEnter = false

// enter always returns an error, because FreeBSD has no namespaces to enter.
func enter(process string, _ func() error) error {
	return &EntryError{
		Into:   "the namespaces of " + process,
		Reason: "this system has no namespaces: use exec mode chroot or direct",
	}
}

// isIn always returns true. FreeBSD has no namespaces, so there are none to enter.
func isIn(string) bool { return true }
