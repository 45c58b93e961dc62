package plugin

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// A Doc is one YAML or JSON document of the input.
type Doc struct {
	// Source names the document in messages: "motd.yaml", "all.yaml document 2".
	Source string
	// Value is the content, with positions in the file.
	Value *document.Value
}

// A Kind describes a type of document that a backend supports, such as NodeConfig or Jail, with the functions that
// validate and apply it.
type Kind struct {
	Name string // "NodeConfig", "Jail", "Instance"
	// APIVersion is only set for a kind whose name is also in the Data of another. It then gets the
	// documents that have this apiVersion.
	APIVersion string
	// Plural names the objects of this kind for get and delete: "jails".
	Plural string
	// ManagedBy is the hint that get and delete print for a kind that another tool manages,
	// such as "in a cluster: use kubectl".
	ManagedBy string
	// Data names kinds of document that this kind refers to. They are passed along;
	// Targets returns a target only for invalid ones.
	Data []string
	// Order sorts the documents of the kinds that have Apply, the lowest first. Those with the same
	// Order are applied in the order of the input.
	Order int
	// Settings returns a pointer to a struct as that of Command.Settings. Its fields become
	// flags of the subcommands in their tag for:"apply|diff|validate|get|delete".
	// Kinds share a setting of the same name and type. Env.Settings has the struct, filled
	// in. Nil: the kind has no settings.
	Settings func() any
	// BindingFlags lists the flags that name a place or a safeguard, such as root or confirm-within, and that this kind
	// honours. If the user gives another such flag, apply, diff and delete refuse to run on a document of this kind.
	BindingFlags []string
	// Validate checks documents without access to a machine. It returns one entry for
	// each document, nil if it is valid; an entry may join several errors. Warnings go
	// to env.Log. Nil: the kind has no documents, only objects to get.
	Validate func(ctx context.Context, env Env, docs []Doc) []error
	// Targets returns the targets of all documents on this machine, in document order.
	// An invalid document becomes a target whose Observe returns the error, so that the
	// others still run. An error means that no target could be created.
	Targets func(ctx context.Context, env Env, docs []Doc) ([]drift.Target, error)
	// Itemized makes diff and apply list the resources that differ, as report.Item, instead of all fields. diff then
	// calls Plan on the targets.
	Itemized bool
	// ApplyTargets, if set, replaces Targets in keel apply.
	ApplyTargets func(ctx context.Context, env Env, docs []Doc) ([]drift.Target, error)
	// Apply, if set, sends valid documents to an agent or server, and this machine is not
	// changed. It is called once, on the kind of the first, with those of all kinds of its backend,
	// which refer to each other. It adds a result for each, and changes nothing if results.DryRun
	// is set. Targets is then only used to compare.
	Apply func(ctx context.Context, env Env, docs []Doc, results *report.Results)
	// Get returns the objects of an agent or server, or only the one with the name if it
	// is not empty.
	Get func(ctx context.Context, env Env, name string) (Listing, error)
	// DeletedBy is the command that deletes these objects instead of keel delete: "volume rm".
	DeletedBy string
	// Delete deletes an object of an agent or server. It requires Get.
	Delete func(ctx context.Context, env Env, name string) error
}

// A Schema documents a kind for keel explain. The kind need not be one that keel reads itself.
type Schema struct {
	Kind    string   // "NodeConfig"
	Aliases []string // other names, in lower case: "nodeconfigs", "nc"
	// Load returns a JSON Schema in which the kind and every property have a description.
	Load func() (map[string]any, error)
}

// A Listing is the output of keel get for one kind: a table, and the same objects for JSON and YAML.
type Listing struct {
	// Rows is the table. The first row is the heading, the first column the name.
	Rows [][]string
	// Wide has the headings of columns that only the wide format shows.
	Wide []string
	// Object is the requested object or list. Both JSON and YAML are made from its json struct tags.
	Object any
}

// Names returns the first column.
func (l Listing) Names() []string {
	var names []string
	for _, row := range l.Rows[1:] {
		names = append(names, row[0])
	}

	return names
}

// A Command is a subcommand of a backend, as typed: "node-agent", "spec apply". If two
// backends have the same Command, --backend selects one before flags are parsed.
type Command struct {
	Name string
	// Hidden leaves a command that only Keel itself runs out of help, completion and the reference.
	Hidden bool
	// DefaultBackend is the default of --backend; one of the backends with this Command sets
	// it. If the binary does not have the Command of that backend, --backend must be given.
	// Empty: the first by name, and no flag if there is no other.
	DefaultBackend string
	// IsInUse, if set, reports whether the environment points to this backend. It is then chosen before the default,
	// as it is for a flag that only it has.
	IsInUse func() bool

	Summary string // one line of help, in lower case, without a full stop
	Long    string // help text with lines of at most 80 characters; empty: Summary
	Example string // command lines, each indented by two spaces
	// Args describes the arguments for the usage line: "[FACT...]". They are passed in
	// Env.Args. If it is empty, arguments are an error. The argument "-" is an error unless the
	// description offers it, as in "FILE|-".
	Args string
	// FlagsFirst ends the flags at the first argument, because the rest is another program's.
	FlagsFirst bool
	// Complete returns the values of the first argument for a shell that completes it.
	// Nil: none are known.
	Complete func(ctx context.Context, env Env, settings any) []string
	// LogFormat is the default of --log-format; empty: text.
	LogFormat string
	// Settings returns a pointer to a struct that holds the defaults. Its exported
	// fields of type string, bool, int, time.Duration and []string with tags become
	// flags, environment variables and file keys:
	//
	//	Dir string `flag:"config-dir" usage:"read NodeConfigs from this directory"`
	//
	// Embedded structs are included. Commands that act on a host implement HostSettings on
	// this struct. Settings may be nil.
	Settings func() any
	// Run does the work with the settings from Settings, filled in. When ctx is done,
	// because the program was asked to stop, Run finishes its current write and returns
	// nil if there was no error.
	Run func(ctx context.Context, env Env, settings any) error
}

// HostSettings is implemented by the settings of a Command that works on a machine. Env.Root,
// Env.Run and Env.Handlers follow from what it returns. An empty execMode means "auto".
type HostSettings interface {
	Host() (root, execMode string)
}

// A Backend describes one kind of machine: kubernetes, jail, appliance. plugins/all
// assembles it from Commands and Kinds of several packages. Help and docs are generated
// from it.
type Backend struct {
	Name    string
	Summary string
	// Title heads the backend's commands in keel --help. It defaults to Name.
	Title    string
	Kinds    []Kind
	Commands []Command
	Schemas  []Schema
	// Rollouts are the kinds that keel rollout addresses.
	Rollouts []RolloutKind
	// Groups has the summary of each word that only groups commands, such as "spec" in "spec apply".
	Groups map[string]string
	// GroupFlags has, for such a word, the short flags that may precede its subcommand, with their long names.
	GroupFlags map[string]map[string]string
}

// Env is the environment in which a backend's command runs: the host's root directory, a command runner, the standard
// streams, a clock and a logger.
type Env struct {
	Root     string         // absolute path of the machine's root directory; "/" is this machine
	Run      command.Runner // runs commands on the machine at Root
	ReadOnly bool           // the command changes nothing on that machine
	Handlers *Registry[handler.Handler]
	In       io.Reader
	// Out is standard output. Callers may ignore write errors: the first one ends the
	// program with the exit code for lost output, after Run.
	Out      io.Writer
	Err      io.Writer
	Args     []string // arguments after the flags
	Settings any      // of the Kind, from Kind.Settings
	Version  string   // of the program
	Now      func() time.Time
	Log      *slog.Logger
	// Note receives one sentence on a target or a document that an operator should know
	// but that is not an error. If it is nil, notes are dropped.
	Note        func(target, sentence string)
	UID         int           // effective user
	User        string        // the person or account behind it, for the history
	LockTimeout time.Duration // maximum wait for the machine's lock
	// Recorder, if set, must be told about each change to the machine before it is made.
	Recorder host.Recorder
	// AllowLockout is set if a change may end the administrators' access.
	AllowLockout bool
	// ReadErr is set if some input could not be read, in which case the list of documents
	// is incomplete.
	ReadErr error
}

// A Set holds all backends and handlers that are compiled into a keel binary.
type Set struct {
	Backends *Registry[Backend]
	Handlers *Registry[handler.Handler]
}
