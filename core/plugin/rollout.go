package plugin

import "context"

// A RolloutVerb is a subcommand of keel rollout.
type RolloutVerb string

// The subcommands of keel rollout. A subcommand exists only if some RolloutKind has an action for it.
const (
	RolloutStatus  RolloutVerb = "status"
	RolloutHistory RolloutVerb = "history"
	RolloutUndo    RolloutVerb = "undo"
	RolloutRestart RolloutVerb = "restart"
	RolloutPlan    RolloutVerb = "plan"
	RolloutPause   RolloutVerb = "pause"
	RolloutResume  RolloutVerb = "resume"
	RolloutRetry   RolloutVerb = "retry"
	RolloutPrune   RolloutVerb = "prune"
)

// A RolloutKind is a kind of object that keel rollout addresses as KIND/NAME.
type RolloutKind struct {
	Name    string   // in lower case: "nodeconfig"
	Aliases []string // "nodeconfigs", "nc"
	// Default makes this the kind that is assumed when the user gives a NAME without a KIND. At most one kind sets it.
	Default bool
	Actions map[RolloutVerb]RolloutAction
}

// A RolloutAction implements one subcommand of keel rollout for one kind, such as "status" for NodeConfigs.
type RolloutAction struct {
	// Long is a paragraph of help, with lines of at most 80 characters. It may be empty.
	Long string
	// Example has the same form as Command.Example.
	Example string
	// Settings works like Command.Settings. The subcommand has the flags of all kinds. Kinds share a flag that has the
	// same name and type, and its default comes from the Default kind. In a "for" tag, the subcommand is called
	// "rollout-VERB".
	Settings func() any
	// All, if set, returns the names of the objects that --all stands for. The subcommand then has that flag, and
	// accepts several names.
	All func(ctx context.Context, env Env, settings any) ([]string, error)
	// Run performs the action on the named object. name is never empty.
	Run func(ctx context.Context, env Env, name string, settings any) error
}
