package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/report"
)

// addMovedCommands adds a hidden command for each former name, which says where the command went.
func (a *app) addMovedCommands(root *cobra.Command) {
	successors := map[string][]string{}

	for _, backend := range a.backends() {
		for _, command := range backend.Commands {
			if command.Formerly != "" {
				successors[command.Formerly] = append(successors[command.Formerly], "keel "+command.Name)
			}
		}
	}

	for name, commands := range successors {
		message := fmt.Sprintf("keel %s has moved: use %s", name, strings.Join(commands, " or "))

		root.AddCommand(&cobra.Command{
			Use:    name,
			Long:   message,
			Hidden: true,
			// Its old flags, and --help, must lead to the message too.
			DisableFlagParsing: true,
			RunE: func(*cobra.Command, []string) error {
				return exitWith(report.ExitUsage, errors.New(message))
			},
		})
	}
}
