package setup

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/backends/jail/agent"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func setCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent set",
		Args:    "SETTING VALUE...",
		Summary: "write a setting of the agent to the settings file",
		Long: `Write a setting to the section jail-agent of /etc/keel/keel.yaml. SETTING is a
flag of keel jail-agent, without its dashes. If the setting is a list, the values
are added to it.

The command creates the file and the section if necessary, and keeps the other
settings and the comments. The agent reads the file when it starts.`,
		Example: `  # As root, allow backups in /var/backups/keel from the agent's next start
  keel jail-agent set allow-backup-path /var/backups/keel`,
		Run: func(ctx context.Context, env plugin.Env, _ any) error {
			if len(env.Args) < 2 {
				return report.Usage("name a setting and its value")
			}

			if env.UID != 0 {
				return &report.ExitError{Code: report.ExitNeedsRoot, Err: errors.New("changing a setting requires root")}
			}

			file, err := readSettings(settingsPath)
			if err != nil {
				return err
			}

			if err := file.setForAgent(ctx, env.Args[0], env.Args[1:]); err != nil {
				return err
			}

			_, err = fmt.Fprintf(env.Out, "set %s in %s; it applies from the agent's next start\n", env.Args[0], file.path)

			return err
		},
	}
}

// setForAgent changes one of the agent's settings, or adds values to it if it is a list.
func (f *settingsFile) setForAgent(ctx context.Context, name string, values []string) error {
	kind, exists := agent.SettingType(name)

	switch {
	case !exists:
		return report.Usage(fmt.Sprintf("the agent has no setting %.100q: see keel jail-agent --help", name))
	case name == "token":
		return report.Usage("all users may be able to read the settings file: give the token to keel cluster join")
	case slices.Contains(values, ""):
		return report.Usage("the value is empty: to remove a setting, edit " + f.path)
	case kind.Kind() == reflect.Slice:
		return f.update(ctx, agentSection, map[string]any{name: withValues(f.sections[agentSection][name], values)})
	case len(values) > 1:
		return report.Usage(name + " takes one value")
	}

	value := reflect.New(kind)
	if text := (yaml.Node{Kind: yaml.ScalarNode, Value: values[0]}); text.Decode(value.Interface()) != nil {
		return report.Usage(fmt.Sprintf("%.100q is no value for %s: see keel jail-agent --help", values[0], name))
	}

	return f.update(ctx, agentSection, map[string]any{name: value.Elem().Interface()})
}

// withValues returns the items of a setting, followed by those of the values that it lacks.
func withValues(setting any, values []string) []any {
	items, isList := setting.([]any)
	if !isList && setting != nil {
		items = []any{setting}
	}

	for _, value := range values {
		if !slices.Contains(items, any(value)) {
			items = append(items, value)
		}
	}

	return items
}
