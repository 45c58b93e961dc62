package cli

import (
	"cmp"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// version is set by the linker to the output of git describe: -ldflags "-X
// github.com/tlspu/keel/cmd/cli.version=…".
var version string

// commit is the full hash of the commit, set in the same way.
var commit string //nolint:gochecknoglobals // only the linker sets it

// build is the output of `keel version`.
type build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
}

// buildInfo returns the version and the commit that the linker has set. If they are not set, it falls back to the build
// information that the go command records.
func buildInfo() build {
	b := build{
		Version: version,
		Commit:  commit,
		Go:      runtime.Version(),
		OS:      runtime.GOOS,
		Arch:    runtime.GOARCH,
	}

	if info, ok := debug.ReadBuildInfo(); ok {
		b.Version = cmp.Or(b.Version, info.Main.Version)

		for _, s := range info.Settings {
			if s.Key == "vcs.revision" && b.Commit == "" {
				b.Commit = s.Value
			}
		}
	}

	b.Version = cmp.Or(b.Version, "unknown")
	b.Commit = cmp.Or(b.Commit, "unknown")

	return b
}

func (a *app) versionCommand() *cobra.Command {
	return a.listing(&cobra.Command{
		Use:     "version",
		Short:   "Print the version of this binary",
		Example: "  keel version",
		Args:    noArgs,
	}, func() (any, [][]string) {
		b := buildInfo()
		lines := [][]string{
			{"keel " + b.Version},
			{"commit " + b.Commit},
			{b.Go + " " + b.OS + "/" + b.Arch},
		}

		return b, lines
	})
}
