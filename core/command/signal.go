package command

import (
	"cmp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// SignalNumber parses a signal of this system, such as 1, HUP or SIGHUP. It returns 0 for anything else.
func SignalNumber(text string) int {
	const lastSignal = 64

	name := strings.TrimPrefix(strings.ToUpper(text), "SIG")

	number, _ := strconv.Atoi(name)
	if number < 0 || number > lastSignal {
		return 0
	}

	return cmp.Or(number, int(unix.SignalNum("SIG"+name)))
}
