package handler

// A Describer is a Handler that lists its parameters and says what they manage. Conflicts, purges and
// pruning rely on that. Every handler in plugins/all implements it.
type Describer interface {
	// Params lists the parameters. The caller must not change the result.
	Params() []Param
	// Describe needs no machine. It also gets parameters that are invalid or have templates, and must not
	// change them.
	Describe(params map[string]string) Resource
}

// Param describes one parameter, for help, docs, warnings and keel explain. Kind is one
// of string, text, bool, int, duration, mode, path, user, list, enum:a|b|c.
type Param struct {
	Name     string
	Kind     string
	Default  string
	Help     string
	Required bool
	// Policy marks a parameter that says how to make a change, and not what the result is.
	// Declarations that differ only in these are equal.
	Policy bool
}

// A Resource is a handler's description of one entry of a NodeConfig: which objects its parameters manage, and which
// other entries it reacts to.
type Resource struct {
	// Objects are what it manages. One that leaves nothing on a machine has none.
	Objects []Object
	// Watches names the earlier resources of its NodeConfig on whose changes it acts. See Request.Triggered.
	Watches []string
	// Step is one short line for plans and errors, if that says more than the fields that differ. It is not
	// shown if the parameters are sensitive.
	Step string
	// Barrier makes the services of its NodeConfig restart at its place in the list, instead of at the end.
	Barrier bool
	// Users and Groups are the accounts that must exist before the resource is applied, such as the owner of a file.
	// A dry run needs them to tell whether an earlier step provides or removes one. Empty names are ignored.
	Users  []string
	Groups []string
	// ConfigDirs are the directories whose files influence DryRunner.DryRun, such as a package manager's
	// configuration. A dry run skips that call if an earlier step would write there.
	ConfigDirs []string
	// Floating names a parameter whose value means something else over time, such as the latest version. A
	// rollout rejects it.
	Floating string
	// Lenient turns unknown parameters from an error into a warning. New handlers should not set it.
	Lenient bool
}

// An Object is one thing that a resource manages, such as a file, a key in a file or a package. It has its own
// history, and is pruned once no resource declares it.
type Object struct {
	// ID tells it from all others: a resource with another ID manages another object. If it is zero,
	// only a Script has a history.
	ID Claim
	// Also lists what else it owns, such as the file that makes a setting permanent.
	Also []Claim
	// Params declare only this object and what it needs, in one spelling. If they are nil, those of the resource do.
	Params map[string]string
	// Script is set if the object is the effect of a script. Its handler must be an Undoer.
	Script *Script
	// Validator is kept for Checker.Check. If it is empty, there is no check.
	Validator string
	// Rewrites are files that change with it although it does not claim them. Pruning restores those that Ensure preserves.
	Rewrites []string

	// Absent is set if it is declared not to exist.
	Absent bool
	// Container is set for a path that only holds other objects. NodeConfigs can share it even if they
	// restart different services.
	Container bool
	// Live is set if its commands from Call.RecordCommand change the running system. See command.Cmd.Live.
	Live bool
	// PruneEarly is set if another object may need its place, such as a line's or a unit's port. It is pruned
	// before the next change to its file, or else to an object of its kind, instead of after all resources.
	PruneEarly bool
	// PruneTogether asks for one write, or one call of Restorer.Restore, for neighbouring objects with the same files.
	PruneTogether bool
}

// A Script describes a shell script that a resource runs, whose effect Keel cannot observe. It is identified by the
// name of its resource, so a script with Undo needs a named resource. It is not pruned while another declared script
// shares one of its Traits.
type Script struct {
	Text string
	// Undo is the script that reverts the effect. It may be empty.
	Undo string
	// Guard detects its effect. It may be empty.
	Guard string
}

// Traits returns the texts by which a script is recognized after an edit or a move. The first is its Text.
func (s Script) Traits() []string {
	traits := []string{"text " + s.Text}

	if s.Undo != "" {
		traits = append(traits, "undo "+s.Undo)
	}
	if s.Guard != "" {
		traits = append(traits, "guard "+s.Guard)
	}

	return traits
}

// Manages returns a Resource with the given objects and no other settings.
func Manages(objects ...Object) Resource { return Resource{Objects: objects} }

// OwnedBy returns r with the owner and the group of its files. Either may be empty.
func (r Resource) OwnedBy(owner, group string) Resource {
	r.Users = []string{owner}
	r.Groups = []string{group}

	return r
}

// Describe returns the description of a resource, in which all objects have Params. It is zero if h is nil or no
// Describer.
func Describe(h Handler, params map[string]string) Resource {
	d, ok := h.(Describer)
	if !ok {
		return Resource{}
	}

	r := d.Describe(params)
	for i, o := range r.Objects {
		if o.Params == nil {
			r.Objects[i].Params = params
		}
	}

	return r
}

// Claims returns the claims of all objects. Parts come after a share of their file.
func (r Resource) Claims() (claims []Claim) {
	shared := ""

	for _, o := range r.Objects {
		own := append(make([]Claim, 0, 4), o.ID) // on the stack
		own = append(own, o.Also...)

		for _, claim := range own {
			if claim.IsPart() && claim.In != shared {
				shared = claim.In
				claims = append(claims, Shared(shared))
			}

			if !claim.IsZero() {
				claims = append(claims, claim)
			}
		}
	}

	return claims
}

// Claims is Resource.Claims for one object.
func (o Object) Claims() []Claim { return Manages(o).Claims() }
