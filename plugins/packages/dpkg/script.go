package dpkg

import (
	"errors"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// scriptFailure matches dpkg's report of a failed maintainer script and the line before it.
var scriptFailure = regexp.MustCompile(`(?m)^(?:(?:Setting up|Preparing to unpack|Removing) .*\n|(.*)\n)?dpkg: error processing .*\n (.* script subprocess [^\r\n]*)`)

// DiagnoseScript shortens the error of a package's failed maintainer script, such as postinst, to
// the script's last line of output and dpkg's summary. It returns other errors unchanged.
func DiagnoseScript(stdout string, err error) error {
	// The first attempt fails in apt-get and later attempts fail in dpkg. Both get the same
	// message.
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		if m := scriptFailure.FindStringSubmatch(stdout + exit.Stderr); m != nil {
			return command.Diagnosed(err, m[1], m[2])
		}
	}

	return err
}
