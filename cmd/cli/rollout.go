package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/plugin"
)

// rolloutSummaries returns the one-line help of each subcommand of keel rollout.
func rolloutSummaries() map[plugin.RolloutVerb]string {
	return map[plugin.RolloutVerb]string{
		plugin.RolloutStatus:  "Show the progress of a rollout",
		plugin.RolloutHistory: "List the revisions of an object",
		plugin.RolloutUndo:    "Return to an earlier revision",
		plugin.RolloutRestart: "Replace all replicas, a few at a time",
		plugin.RolloutPlan:    "Show what a rollout would change, and on which nodes",
		plugin.RolloutPause:   "Stop a rollout from updating more nodes",
		plugin.RolloutResume:  "Continue a paused rollout",
		plugin.RolloutRetry:   "Retry a failed rollout with the same content",
		plugin.RolloutPrune:   "Remove files and settings that an object no longer declares from the nodes",
	}
}

// rolloutKinds lists the kinds that keel rollout supports, from all backends.
type rolloutKinds []plugin.RolloutKind

// addRolloutCommand adds keel rollout, unless no backend has rollouts.
func (a *app) addRolloutCommand(root *cobra.Command) {
	var kinds rolloutKinds
	for _, backend := range a.catalog().backends() {
		// Put the backend with the default kind first, because the first kind decides the default value of a shared
		// flag. A timeout that suits a Service would be too short for a fleet of nodes.
		if slices.ContainsFunc(backend.Rollouts, func(kind plugin.RolloutKind) bool { return kind.Default }) {
			kinds = slices.Concat(backend.Rollouts, kinds)
		} else {
			kinds = append(kinds, backend.Rollouts...)
		}
	}

	if len(kinds) == 0 {
		return
	}

	parent := &cobra.Command{
		Use:                   "rollout COMMAND",
		Short:                 "Follow, control and undo the rollout of a change",
		DisableFlagsInUseLine: true,
	}

	for verb, summary := range rolloutSummaries() {
		if len(kinds.serving(verb)) > 0 {
			parent.AddCommand(a.rolloutSubcommand(verb, summary, kinds))
		}
	}

	root.AddCommand(parent)
	setGroup(parent, clustersGroup)
}

func (a *app) rolloutSubcommand(verb plugin.RolloutVerb, summary string, kinds rolloutKinds) *cobra.Command {
	serving := kinds.serving(verb)
	paragraphs := []string{summary + ".", serving.describe()}
	settings := map[string]any{}

	var examples []string
	var structs []any

	for _, kind := range serving {
		action := kind.Actions[verb]
		examples = append(examples, action.Example)

		if action.Long != "" {
			paragraphs = append(paragraphs, action.Long)
		}

		if action.Settings != nil {
			settings[kind.Name] = action.Settings()
			structs = append(structs, settings[kind.Name])
		}
	}

	cmd := &cobra.Command{
		Use:                   useLine(string(verb), "KIND/NAME"),
		Short:                 summary,
		Long:                  strings.Join(paragraphs, "\n\n"),
		Example:               strings.Join(examples, "\n\n"),
		Args:                  checkArgs("KIND/NAME"),
		DisableFlagsInUseLine: true,
	}

	logging := &logSettings{Format: "text", Level: "info"}
	selection := new(rolloutSelection)

	takesSeveral := slices.ContainsFunc(serving, func(kind plugin.RolloutKind) bool { return kind.Actions[verb].All != nil })
	if takesSeveral {
		cmd.Use = useLine(string(verb), "[KIND/NAME...]")
		structs = append(structs, selection)
	}

	run := func(cmd *cobra.Command, args []string) (err error) {
		env := a.env(logging.logger(a.err))
		env.Note = a.warn

		var objects []rolloutObject

		switch {
		case selection.All && len(args) > 0:
			return usagef("specify either names or --all")
		case selection.All:
			objects, err = serving.all(cmd.Context(), env, verb, settings)
		default:
			objects, err = kinds.parseAll(args, takesSeveral)
		}

		if err != nil {
			return err
		}

		for _, o := range objects {
			if _, served := o.kind.Actions[verb]; !served {
				return usagef("keel rollout %s does not apply to a %s: use it with %s",
					verb, o.kind.Name, strings.Join(serving.names(), " or "))
			}
		}

		for _, o := range objects {
			err = errors.Join(err, o.kind.Actions[verb].Run(cmd.Context(), env, o.name, settings[o.kind.Name]))
		}

		return err
	}

	return a.withSettings(cmd, section("rollout "+string(verb)), run, append(structs, logging)...)
}

// rolloutSelection holds the flags of a subcommand that accepts several objects.
type rolloutSelection struct {
	All bool `flag:"all" usage:"select every rollout that has failed or stalled"`
}

// A rolloutObject is an object that the command line names.
type rolloutObject struct {
	kind plugin.RolloutKind
	name string
}

// all returns the objects that --all stands for.
func (kinds rolloutKinds) all(
	ctx context.Context,
	env plugin.Env,
	verb plugin.RolloutVerb,
	settings map[string]any,
) (objects []rolloutObject, err error) {
	for _, kind := range kinds {
		list := kind.Actions[verb].All
		if list == nil {
			continue
		}

		names, err := list(ctx, env, settings[kind.Name])
		if err != nil {
			return nil, err
		}

		for _, name := range names {
			objects = append(objects, rolloutObject{kind: kind, name: name})
		}
	}

	if len(objects) == 0 {
		_, err = fmt.Fprintln(env.Out, "no rollout needs to be retried")
	}

	return objects, err
}

// parseAll returns the objects in the arguments. If several are allowed, each argument has the form that parse accepts,
// unless the first is a kind, as in kubectl's KIND NAME NAME.
func (kinds rolloutKinds) parseAll(args []string, allowsSeveral bool) (objects []rolloutObject, _ error) {
	groups := [][]string{args}

	if allowsSeveral && len(args) > 1 {
		groups = slices.Collect(slices.Chunk(args, 1))

		if _, _, err := kinds.parse(args[:2]); err == nil {
			groups = nil
			for _, name := range args[1:] {
				groups = append(groups, []string{args[0], name})
			}
		}
	}

	for _, group := range groups {
		kind, name, err := kinds.parse(group)
		if err != nil {
			return nil, err
		}

		objects = append(objects, rolloutObject{kind: kind, name: name})
	}

	return objects, nil
}

func (kinds rolloutKinds) serving(verb plugin.RolloutVerb) rolloutKinds {
	return slices.DeleteFunc(slices.Clone(kinds), func(kind plugin.RolloutKind) bool {
		_, served := kind.Actions[verb]
		return !served
	})
}

func (kinds rolloutKinds) names() (names []string) {
	for _, kind := range kinds {
		names = append(names, kind.Name)
	}

	return names
}

// describe returns the help text that explains the argument KIND/NAME.
func (kinds rolloutKinds) describe() string {
	text := "KIND is " + strings.Join(kinds.names(), " or ") + "."

	for _, kind := range kinds {
		if kind.Default {
			text += "\nA NAME without a KIND means " + kind.Name + "/NAME."
		}
	}

	return text
}

// parse returns the kind and the name in the arguments. It accepts KIND/NAME, KIND NAME as in kubectl, and a NAME
// alone, which refers to the default kind.
func (kinds rolloutKinds) parse(args []string) (plugin.RolloutKind, string, error) {
	words := strings.Split(strings.Join(args, "/"), "/")
	name := words[len(words)-1]

	for _, kind := range kinds {
		word := strings.ToLower(words[0])
		named := len(words) == 2 && (word == kind.Name || slices.Contains(kind.Aliases, word))
		implied := len(words) == 1 && kind.Default

		if name != "" && (named || implied) {
			return kind, name, nil
		}
	}

	if len(words) == 2 && name != "" {
		return plugin.RolloutKind{}, "", &usageError{plugin.Unknown("kind", words[0], kinds.names())}
	}

	return plugin.RolloutKind{}, "", usagef("specify one object as KIND/NAME, such as %s/NAME", kinds[0].Name)
}
