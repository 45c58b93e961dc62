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
	// Dir is the absolute path of the directory that contains the document's file. It is empty for a pipe.
	Dir string
	// Folder is the absolute path of the folder that the user named, if the document was found in that folder or in one
	// of its subfolders. It is empty if the user named the file itself.
	Folder string
}

// A Kind describes a type of document that a backend supports, such as NodeConfig or Jail, with the functions that
// validate and apply it.
type Kind struct {
	Name string // "NodeConfig", "Jail", "Instance"
	// APIVersion is set only if another Kind lists the same name in its Data, as NodeConfig does with Secret. This kind
	// then gets only the documents with this apiVersion.
	APIVersion string
	// Plural names the objects of this kind for get and delete: "jails".
	Plural string
	// ManagedBy is the hint that get and delete print for a kind that another tool manages,
	// such as "in a cluster: use kubectl".
	ManagedBy string
	// Data names the kinds of document that this kind refers to, such as ConfigMap. Those documents are passed to
	// Validate and Targets too. Targets returns a target for such a document only if it is invalid.
	Data []string
	// Order determines in which order documents are sent to Apply, the lowest first. Documents with the same Order are
	// applied in the order of the input.
	Order int
	// Settings returns a pointer to a struct with the defaults, like Command.Settings. Each field becomes a flag of the
	// subcommands that its tag lists, as in for:"apply|diff|validate|get|delete". If several kinds have a setting with
	// the same name and type, they share one flag. The filled-in struct is passed in Env.Settings. Settings is nil if
	// the kind has no settings.
	Settings func() any
	// BindingFlags lists the flags that name a place or a safeguard, such as root or confirm-within, and that this kind
	// honours. If the user gives another such flag, apply, diff and delete refuse to run on a document of this kind.
	BindingFlags []string
	// Validate checks documents without access to a machine. It returns one error for each document, which is nil if
	// the document is valid, and may join several errors. Warnings go to env.Log. Validate is nil for a kind that has
	// no documents, only objects for keel get.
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
	// Apply, if set, sends valid documents to an agent or server instead of changing this machine. Targets is then used
	// only to compare.
	//
	// Documents of one backend may refer to each other, so Apply is called only once: on the kind of the first
	// document, with the documents of all kinds of that backend. It adds a result for each document, and changes
	// nothing if results.DryRun is set.
	Apply func(ctx context.Context, env Env, docs []Doc, results *report.Results)
	// Get returns the objects of an agent or server. If name is not empty, it returns only the object with that name.
	Get func(ctx context.Context, env Env, name string) (Listing, error)
	// DeletedBy is the command that deletes these objects instead of keel delete: "volume rm".
	DeletedBy string
	// Delete deletes an object of an agent or server. It requires Get.
	Delete func(ctx context.Context, env Env, name string) error
}

// A Schema provides the field documentation that keel explain shows for one kind of document, such
// as NodeConfig. It may also describe a kind that keel does not accept as input.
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
	// Wide lists the headings of the columns that only the wide format shows.
	Wide []string
	// Object is the requested object or list. Both JSON and YAML are made from its json struct tags.
	Object any
}

// Names returns the names of the listed objects, which are the first column without its heading.
func (l Listing) Names() []string {
	var names []string
	for _, row := range l.Rows[1:] {
		names = append(names, row[0])
	}

	return names
}

// A Command is a subcommand that a backend provides. Name is what the user types, such as "node-agent" or "spec apply".
// If two backends have a Command of the same name, --backend selects one of them before the other flags are parsed.
type Command struct {
	Name string
	// Hidden leaves a command that only Keel itself runs out of help, completion and the reference.
	Hidden bool
	// DefaultBackend is the default of --backend. Only one of the backends that have this Command sets it. If the
	// binary lacks the named backend's Command, the user must give --backend. If DefaultBackend is empty, the default
	// is the first backend by name, and the flag exists only if there are several.
	DefaultBackend string
	// IsInUse, if set, reports whether the environment indicates that this backend is the one in use. The backend is
	// then chosen instead of the default. The same happens if the user gives a flag that only this backend has.
	IsInUse func() bool

	Summary string // one line of help, in lower case, without a full stop
	Long    string // help text with lines of at most 80 characters; empty: Summary
	// Example has command lines, indented by two spaces and separated by blank lines. Unless a command works anywhere,
	// a "# Comment" above it says what it does and what must exist. The first example may be shown on its own.
	Example string
	// Args describes the arguments for the usage line: "[FACT...]". They are passed in
	// Env.Args. If it is empty, arguments are an error. The argument "-" is an error unless the
	// description offers it, as in "FILE|-".
	Args string
	// FlagsFirst stops the parsing of flags at the first argument, because the remaining arguments belong to another
	// program.
	FlagsFirst bool
	// Complete returns the possible values of the first argument, for shell completion. It may be nil.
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
	// Run executes the command. settings is the struct from Settings, filled in. When ctx is done because the program
	// was asked to stop, Run finishes its current write, and returns nil if there was no error.
	Run func(ctx context.Context, env Env, settings any) error
}

// HostSettings is implemented by a Command's settings to say which machine the command works on.
// Host returns that machine's root directory and the way to run programs there, where "" means
// "auto". Keel builds the command's Env from them.
type HostSettings interface {
	Host() (root, execMode string)
}

// A Backend describes one kind of machine: kubernetes, jail, appliance. Package plugins/all assembles it from Commands
// and Kinds of several packages. Help and docs are generated from it.
type Backend struct {
	Name    string
	Summary string
	// Title is the heading above the backend's commands in keel --help. It defaults to Name.
	Title    string
	Kinds    []Kind
	Commands []Command
	Schemas  []Schema
	// Rollouts are the kinds that keel rollout addresses.
	Rollouts []RolloutKind
	// CheckHost, if set, says how the machine's configuration obstructs what the backend runs there, with a remedy. It
	// returns "" if it has found nothing before ctx is done, and changes nothing. keel apply calls it before and after
	// changing the machine, and warns about a new answer.
	CheckHost func(ctx context.Context, env Env) string
	// Groups maps each word that only groups commands, such as "spec" in "spec apply", to its line of help.
	Groups map[string]string
	// GroupFlags lists, for each such word, the short flags that may precede the subcommand, as in keel compose -f FILE
	// up. It maps each short flag to its long name.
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
	// Out is standard output. Commands may ignore write errors: Out remembers the first error, and after Run the
	// program exits with the code for lost output.
	Out      io.Writer
	Err      io.Writer
	Args     []string // arguments after the flags
	Settings any      // the struct from Kind.Settings, filled in
	Version  string   // of the program
	Now      func() time.Time
	Log      *slog.Logger
	// Note receives one sentence about a target or a document that an operator should know but that is not an error. If
	// Note is nil, notes are dropped.
	Note func(target, sentence string)
	// Inform is like Note, for a detail of what the operator has asked for. If Inform is nil, Note gets the sentence.
	Inform      func(target, sentence string)
	UID         int           // effective user
	User        string        // the person or account that runs the command, for the history
	LockTimeout time.Duration // maximum wait for the machine's lock
	// Recorder, if set, must be told about each change to the machine before it is made.
	Recorder host.Recorder
	// AllowLockout is set if the user permits changes that lock the administrators out.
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
