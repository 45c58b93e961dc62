package cli

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/plugin"
)

// Describe returns the command tree for generating documentation. To run a command, use Main.
func Describe(set plugin.Set) *cobra.Command {
	return (&app{set: set, out: output.NewStream(io.Discard), err: io.Discard}).command()
}
