package cli

import (
	"fmt"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/localfile"
)

// pathError returns "PATH: reason" without the name of a system call. It escapes control characters in PATH, so that a
// file name cannot control the terminal.
func pathError(path string, err error) error {
	return fmt.Errorf("%s: %w", apidoc.Printable(path), localfile.Cause(err))
}
