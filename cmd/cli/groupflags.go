package cli

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/plugin"
)

// withLongGroupFlags rewrites a command line. It replaces each short flag between a command group and its subcommand
// with the long form. For example, keel compose -f FILE up becomes keel compose --file FILE up. This is necessary
// because cobra passes all flags to the subcommand, where the same letter may mean something else.
func withLongGroupFlags(root *cobra.Command, backends []plugin.Backend, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil || !cmd.HasParent() {
		return args
	}

	group := cmd.Parent().Name()
	if cmd.HasSubCommands() {
		group = cmd.Name()
	}

	longNames := map[string]string{}
	for _, backend := range backends {
		maps.Copy(longNames, backend.GroupFlags[group])
	}

	args = slices.Clone(args)

	i := slices.Index(args, group) + 1

	for ; i < len(args) && strings.HasPrefix(args[i], "-"); i++ {
		for short, long := range longNames {
			if value, found := strings.CutPrefix(args[i], "-"+short); found {
				args[i] = strings.TrimSuffix("--"+long+"="+strings.TrimPrefix(value, "="), "=")
			}
		}

		if strings.Contains(args[i], "=") {
			continue
		}

		i++ // skip the flag's value

		// Cobra has mistaken the subcommand for the value of an unknown flag, such as --compatibility. Keep only that
		// flag, so that the error is about the flag.
		isNext := func(sub *cobra.Command) bool { return i < len(args) && sub.Name() == args[i] }
		if len(longNames) > 0 && slices.ContainsFunc(cmd.Commands(), isNext) {
			return []string{group, args[i-1]}
		}
	}

	// The subcommand is unknown. Drop the flags, because cobra would complain about them instead of the subcommand.
	if cmd.HasSubCommands() && len(longNames) > 0 && i < len(args) {
		return []string{group, args[i]}
	}

	return args
}
