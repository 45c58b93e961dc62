package cli

import (
	"fmt"
	"os"
	"path/filepath"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/localfile"
)

// listDirectory returns the paths of the document files in a directory, sorted by name. It does not descend into
// subdirectories.
func listDirectory(path string) ([]string, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, localfile.Cause(err)
	}

	var files []string
	for _, e := range entries {
		if localfile.IsDocument(e.Name()) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}

	return files, nil
}

// pathError returns "PATH: reason" without the name of a system call. It escapes control characters in PATH, so that a
// file name cannot control the terminal.
func pathError(path string, err error) error {
	return fmt.Errorf("%s: %w", apidoc.Printable(path), localfile.Cause(err))
}
